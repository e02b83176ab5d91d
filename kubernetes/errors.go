package kubernetes

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// The replies that the store handles itself.
var (
	errNoLease  = errors.New("the Lease does not exist")
	errConflict = errors.New("the Lease has changed")
	errTooOld   = errors.New("the resourceVersion is too old")

	errNoNamespace = errors.New("the namespace does not exist")
)

var errNotKubernetes = errors.New("the reply is not from a Kubernetes API server; check the server's address, and any proxy in front of it")

// A status is the body of an error reply.
type status struct {
	Kind    string
	Code    int
	Message string
	Details struct {
		Kind   string
		Causes []statusCause
	}
}

type statusCause struct{ Reason string }

// statusError returns the error of a reply, with its remedy. Only a reply from the API server itself can say that
// a Lease is missing or has changed: the same status code from a proxy says nothing about the Lease.
func (c *client) statusError(req request, code int, body []byte) error {
	var st status
	if json.Unmarshal(body, &st) != nil || st.Kind != "Status" {
		st = status{}
	}
	code = cmp.Or(st.Code, code)
	err := fmt.Errorf("the API server replied %d: %s", code, printable(cmp.Or(st.Message, http.StatusText(code))))
	switch aboutLease := strings.HasPrefix(strings.ToLower(st.Details.Kind), "lease"); {
	case code == http.StatusNotFound && aboutLease:
		c.denials.noteAllowed(req)
		return errNoLease
	case code == http.StatusConflict && aboutLease:
		c.denials.noteAllowed(req)
		return errConflict
	case code == http.StatusGone:
		return errTooOld
	case slices.Contains(st.Details.Causes, statusCause{"NamespaceTerminating"}):
		return errclass.New(core.Misconfigured, err, "name another namespace")
	case code == http.StatusUnauthorized || code == http.StatusForbidden:
		return c.denied(req, code, st.Message, err)
	case code == http.StatusNotFound && st.Details.Kind == "namespaces":
		return errclass.New(core.Misconfigured, driver.WithKind(err, errNoNamespace), "create the namespace, or name another one")
	case code == http.StatusBadRequest && bytes.Contains(body, []byte("HTTP request to an HTTPS server")):
		return errclass.New(core.Misconfigured, err, "the server expects TLS: %s", c.hints.tls.On)
	case code == http.StatusBadRequest || code == http.StatusUnprocessableEntity:
		return errclass.New(core.Unsupported, err, "")
	case code == http.StatusTooManyRequests:
		return errclass.New(core.NotReady, err, "if that happens often, give this service account a FlowSchema of a higher priority")
	case code < http.StatusInternalServerError && st.Kind == "":
		return fmt.Errorf("%w (status %d)", errNotKubernetes, code)
	}
	return err
}

// deniedUser finds the user in a denial by the authorizer. Other denials come from admission or quotas.
var deniedUser = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`User "([^"\\]+)" cannot `) })

// denied adds the remedy to the error of a request that the server has not allowed.
func (c *client) denied(req request, code int, message string, err error) error {
	class, fix := core.NotReady, ""
	m := deniedUser().FindStringSubmatch(message)
	if m != nil {
		err, fix = driver.WithKind(err, record.ErrDenied), "to allow it, let an administrator apply:\n"+roleManifest(c.namespace, printable(m[1]))
	}
	if anonymous := len(m) > 1 && m[1] == "system:anonymous"; anonymous || code == http.StatusUnauthorized { // Its Role would be everybody's.
		fix = "the credentials are wrong, missing or expired; " + c.hints.credentials
	}
	if c.denials.noteDenied(req) {
		class = core.Denied
	}
	return errclass.New(class, err, "%s", fix)
}

// roleManifest returns the Role that distlock needs, and a binding of it to a user. The binding is named
// after the user, so that it does not replace the binding of another program.
func roleManifest(namespace, user string) string {
	subject := fmt.Sprintf("{kind: User, name: %q}", user)
	if account, ok := strings.CutPrefix(user, "system:serviceaccount:"); ok {
		accountNamespace, name, _ := strings.Cut(account, ":")
		subject, user = fmt.Sprintf("{kind: ServiceAccount, name: %q, namespace: %q}", name, accountNamespace), account
	}
	return fmt.Sprintf(`apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: distlock, namespace: %[1]q}
rules:
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [%[2]s]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: %[3]q, namespace: %[1]q}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: distlock}
subjects:
- %[4]s`, namespace, "get, create, patch, watch, list, delete", "distlock-"+notAlphanumeric().ReplaceAllString(strings.ToLower(user), "-"), subject)
}

// transportError adds the class and the fix to the error of a request that got no reply. A login plugin that
// runs and fails counts as a denial.
func (c *client) transportError(req request, err error) error {
	switch {
	case errors.Is(err, errLogin) && c.denials.noteDenied(req):
		return errclass.New(core.Denied, err, "")
	case errors.Is(err, errLogin):
		return err
	}
	return errclass.HTTP(err, c.hints.tls)
}

// hints complete the fixes of errors with the place from which a client has its settings.
type hints struct {
	tls         errclass.TLSHints
	credentials string // what to do if the server refuses them
}

func kubeconfigHints() hints {
	return hints{
		tls: errclass.TLSHints{
			CA: "certificate-authority in the kubeconfig", ClientCert: "client-certificate and client-key in the kubeconfig",
			On: "begin its address with https:", Off: "check its address in the kubeconfig",
		},
		credentials: "check the token or the client certificate in the kubeconfig",
	}
}

func restConfigHints() hints {
	const origin = " in the rest.Config, or the kubeconfig that it comes from"
	return hints{
		tls: errclass.TLSHints{
			CA: "CAFile" + origin, ClientCert: "CertFile and KeyFile" + origin,
			On: "begin its address with https:", Off: "check Host" + origin,
		},
		credentials: "check BearerToken or the client certificate" + origin,
	}
}

func podHints() hints {
	const address = "check KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT"
	return hints{
		tls: errclass.TLSHints{
			CA: "ca.crt in the volume of the pod's service account", ClientCert: "set KUBECONFIG to a kubeconfig with client-certificate and client-key",
			On: address, Off: address,
		},
		credentials: "check that the pod's service account exists, and replace the pod to get a new token",
	}
}

// printable shortens a text from the server, and replaces characters that could steer a terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, fmt.Sprintf("%.1000s", text))
}
