package wire

import "slices"

// A cluster client promises only to send a command with a key to the master of that key. So a command without a key,
// such as INFO or WAIT, is sent by the client of that master. The hooks of the cluster client do not see such a call.

// AtMaster returns a call of a command without keys, for the master of key.
func (d *Deployment) AtMaster(key string, args ...any) *Call {
	c := d.Plain(key, args...)
	c.toMaster = true
	return c
}

// ChoosesConnection reports whether WAIT can follow any call on its connection. It cannot on the user's cluster
// client, whose hooks must see the call, and which then chooses a node for each command by itself.
func (d *Deployment) ChoosesConnection() bool { return d.cluster == nil || d.OwnsClient }

// SendToMaster makes a script go straight to the master of its keys, so that it can wait for replicas there. earlier
// is nil, or a script that has succeeded through the user's cluster client and has all keys of c. The keys of c are
// then changed as the hooks have changed those of earlier.
func (c *Call) SendToMaster(earlier *Call) {
	c.toMaster = true
	if earlier == nil {
		return
	}
	for i, key := range c.Keys {
		position := ScriptArgs + slices.Index(earlier.Keys, key)
		switch sent := earlier.sentArgs[position].(type) {
		case string:
			c.Keys[i] = sent
		case []byte:
			c.Keys[i] = string(sent)
		}
		c.keysChanged = c.keysChanged || c.Keys[i] != key
	}
}
