package kubernetes

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"os"
	"strings"
	"time"

	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/core/record"
)

// This file changes an existing Lease, by patch or by update. The Role of a client-go election has only update.

// systemNamespace is where its own service accounts try update first. The built-in FlowSchemas give them the priority
// of leader elections for get, create and update, but not for patch. For all others, the Roles and FlowSchemas that
// were written for this package name patch.
const systemNamespace = "kube-system"

// isSystemAccount reports whether the client is known to act as a service account of systemNamespace. The answer
// only chooses a verb, so the token is not verified.
func isSystemAccount(config *rest.Config) bool {
	token := config.BearerToken
	if token == "" && config.BearerTokenFile != "" {
		stored, _ := os.ReadFile(config.BearerTokenFile) // client-go reports a file that it cannot read.
		token = string(stored)
	}
	var claims struct {
		Subject string `json:"sub"`
	}
	if parts := strings.Split(token, "."); len(parts) == 3 {
		payload, _ := base64.RawURLEncoding.DecodeString(parts[1])
		_ = json.Unmarshal(payload, &claims) // A token of another kind has no subject.
	}
	user := cmp.Or(config.Impersonate.UserName, claims.Subject)
	return strings.HasPrefix(user, "system:serviceaccount:"+systemNamespace+":")
}

// modify replaces our fields of a Lease by those of l, if the Lease still has the resourceVersion of l.
func (s *Store) modify(ctx context.Context, l, stored *lease) (now time.Time, err error) {
	path := s.leases + "/" + l.Metadata.Name
	err = s.withWriteVerb(func(verb string) (err error) {
		req := request{verb: verb, path: path, body: l}
		if verb == "update" {
			if req.body, err = s.merged(ctx, path, l); err != nil {
				return err
			}
		}
		now, err = s.client.call(ctx, req, s.into(stored))
		return err
	})
	return now, err
}

// merged returns what the patch l would make of its Lease. An update drops what it does not send, so
// the result keeps the fields of other programs. It also keeps the uid: without that, an update would create a
// deleted Lease again, despite its resourceVersion.
func (s *Store) merged(ctx context.Context, path string, l *lease) (object map[string]any, _ error) {
	if object = s.seen.get(l.Metadata.Name, l.Metadata.ResourceVersion); object == nil {
		if _, err := s.client.call(ctx, request{verb: "get", path: path}, &object); err != nil {
			return nil, err
		}
	}
	if metadata, _ := object["metadata"].(map[string]any); metadata["resourceVersion"] != l.Metadata.ResourceVersion {
		return nil, errConflict
	}
	var patch map[string]any
	text, err := json.Marshal(l)
	if err == nil {
		err = json.Unmarshal(text, &patch)
	}
	return mergePatch(object, patch), err
}

// into returns the target for decoding a reply into l, which also keeps the whole Lease if updates need it.
func (s *Store) into(l *lease) any {
	if s.updates.Load() {
		return &leaseKeeper{l, s.seen}
	}
	return l
}

// mergePatch applies a JSON merge patch (RFC 7386), and changes neither argument.
func mergePatch(object, patch map[string]any) map[string]any {
	result := make(map[string]any)
	maps.Copy(result, object)
	for name, value := range patch {
		switch value := value.(type) {
		case nil:
			delete(result, name)
		case map[string]any:
			inner, _ := object[name].(map[string]any)
			result[name] = mergePatch(inner, value)
		default:
			result[name] = value
		}
	}
	return result
}

// withWriteVerb calls write with the verb that has worked last. If the Role lacks that verb, it
// calls write with the other one; a denied request has changed nothing. So a Role may change while locks are held.
func (s *Store) withWriteVerb(write func(verb string) error) error {
	verb, other, updates := "patch", "update", s.updates.Load()
	if updates {
		verb, other = other, verb
	}
	denial := write(verb)
	if !errors.Is(denial, record.ErrDenied) {
		return denial
	}
	err := write(other)
	if errors.Is(err, record.ErrDenied) {
		return denial
	} else if err == nil || errors.Is(err, errConflict) { // The server authorizes a request first.
		s.updates.Store(!updates)
	}
	return err
}

// checkWritable returns an error if this user could create the Lease of that name, but could neither renew nor
// release the hold. After its first success it sends no more requests. Its requests change nothing, and call no webhook.
func (s *Store) checkWritable(ctx context.Context, name string) error {
	if s.writable.Load() {
		return nil
	}
	err := s.withWriteVerb(func(verb string) error {
		body := map[string]any{"metadata": map[string]string{"name": name, "uid": "none", "resourceVersion": "1"}}
		_, err := s.client.call(ctx, request{verb: verb, path: s.leases + "/" + name, query: url.Values{"dryRun": {"All"}}, body: body}, new(struct{}))
		if errors.Is(err, errNoLease) || errors.Is(err, errConflict) || errors.Is(err, errors.ErrUnsupported) {
			return nil // The server authorizes a request before it looks at the Lease.
		}
		return err
	})
	if err == nil {
		s.writable.Store(true)
	}
	return err
}
