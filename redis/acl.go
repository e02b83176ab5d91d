package redis

import "strings"

// ACL returns the rules for a user that can use locks in the given namespace ("" for
// the default) and do nothing else. Pass them to ACL SETUSER, with a name and a
// password:
//
//	ACL SETUSER locker on >secret <rules>
//
// If cluster is true, the user may also read the hash slots of the cluster. A HashTag option
// needs no other rules, because all keys begin with the namespace. The rules do not include
// SCAN, which List needs, and which removes the keys of dead holders on a server that evicts.
// With Options.RawNames, add a rule such as ~lock:* for the names. A client that has a name
// needs +client|setname. Redis 6.0 has no channel permissions and refuses rules for them:
// leave out "resetchannels" and the rule that begins with &. Where scripts may not call TIME, add
// +pexpiretime, which Redis 6 would refuse as unknown.
//
// The sentinel user (sentinel_user in a URL) needs different rules:
//
//	-@all +hello +ping +subscribe &+promoted-slave &+switch-master
//	+sentinel|master +sentinel|get-master-addr-by-name +sentinel|replicas +sentinel|sentinels
func ACL(namespace string, cluster bool) []string {
	if namespace == "" {
		namespace = "distlock"
	}
	commands := []string{
		"eval", "evalsha", "script|load", // the protocol
		"get", "mget", "set", "del", "exists", "pexpire", "pttl", // a Lock, and the owner of a provider
		"zadd", "zrem", "zcard", "zcount", "zscore", "zrank", "zrange", "zrangebyscore", // holders and queues
		"hget", "hset", "hdel", "time",
		"publish", "subscribe", "unsubscribe", "pubsub|numsub", // hand-over
		"ping", "hello", "wait",
		"info", // the eviction policy, Check, and RedLock's detection of server restarts
	}
	if cluster {
		commands = append(commands, "cluster|slots", "cluster|shards", "command", "asking", "readonly")
	} else {
		commands = append(commands, "select") // for a database other than 0
	}
	return strings.Fields("resetkeys resetchannels -@all ~" + namespace + ":* &" + namespace + ":n:* +" + strings.Join(commands, " +"))
}
