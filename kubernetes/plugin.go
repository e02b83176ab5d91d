package kubernetes

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"syscall"
	"time"

	"golang.org/x/term"
	authv1 "k8s.io/client-go/pkg/apis/clientauthentication/v1"
	"k8s.io/client-go/rest"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/distlock/distlock-go/core/driver"
)

// minPluginLimit is the least time for which a plugin may run. It is enough for a login in a browser.
const minPluginLimit = 5 * time.Minute

// A plugin is the program in the exec section of a kubeconfig. Kubernetes documents the protocol as "client-go
// credential plugins"; its versions v1 and v1beta1 have the same fields.
type plugin struct {
	config  *clientcmdapi.ExecConfig
	cluster *authv1.Cluster // nil unless the plugin asks for it
	limit   time.Duration   // of one run that has no terminal
}

// The credentials that a plugin returns are a token, a certificate, or both.
type credentials struct {
	token   string
	cert    *tls.Certificate
	expires time.Time // zero: when the server rejects them
}

// errLogin is the error of a plugin that has run and has returned no credentials.
var errLogin = errors.New("check the login plugin of the kubeconfig, or log in again")

func newPlugin(config *rest.Config, lease time.Duration) (*plugin, error) {
	p := &plugin{config: config.ExecProvider, limit: max(lease, minPluginLimit)}
	if !p.config.ProvideClusterInfo {
		return p, nil
	}
	cluster, err := rest.ConfigToExecCluster(config)
	if err != nil {
		return nil, err
	}
	p.cluster = new(authv1.Cluster)
	return p, authv1.Convert_clientauthentication_Cluster_To_v1_Cluster(cluster, p.cluster, nil)
}

func (p *plugin) name() string { return p.config.Command }

// run runs the plugin once, and kills it if ctx ends. An error matches errLogin if the plugin has failed, and
// fs.ErrPermission if the plugin cannot run at all.
func (p *plugin) run(ctx context.Context) (credentials, error) {
	mode := p.config.InteractiveMode
	interactive := mode != clientcmdapi.NeverExecInteractiveMode && !p.config.StdinUnavailable && term.IsTerminal(int(os.Stdin.Fd()))
	if mode == clientcmdapi.AlwaysExecInteractiveMode && !interactive {
		return credentials{}, p.failure(errors.New("it needs a terminal as its standard input"))
	}
	if !interactive {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, p.limit)
		defer cancel()
	}
	cmd, err := p.command(ctx, interactive)
	if err != nil {
		return credentials{}, err
	}
	var output bytes.Buffer
	cmd.Stdout = &output
	err = runPlugin(cmd)
	_, notFound := errors.AsType[*exec.Error](err)
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay): // A browser or an agent that the plugin has started may keep its output open.
		return p.parse(output.Bytes())
	case ctx.Err() != nil:
		return credentials{}, fmt.Errorf("the login plugin %s was stopped before it finished: %w", p.config.Command, ctx.Err())
	case notFound, errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.ENOEXEC):
		if hint := p.config.InstallHint; hint != "" {
			err = fmt.Errorf("%w\n%s", err, hint)
		}
		return credentials{}, driver.WithKind(fmt.Errorf("install the login plugin of the kubeconfig, or correct its command: %w", err), fs.ErrPermission)
	}
	return credentials{}, p.failure(err)
}

func (p *plugin) command(ctx context.Context, interactive bool) (*exec.Cmd, error) {
	input := authv1.ExecCredential{Spec: authv1.ExecCredentialSpec{Cluster: p.cluster, Interactive: interactive}}
	input.Kind, input.APIVersion = "ExecCredential", p.config.APIVersion
	info, err := json.Marshal(input)
	if err != nil {
		return nil, p.failure(err)
	}
	cmd := exec.CommandContext(ctx, filepath.Clean(p.config.Command), p.config.Args...)
	if cmd.Err == nil && !p.permitted(cmd.Path) {
		return nil, driver.WithKind(fmt.Errorf("the PluginPolicy of the configuration does not allow the login plugin %s", p.config.Command), fs.ErrPermission)
	}
	cmd.Env, cmd.Stderr, cmd.WaitDelay = os.Environ(), os.Stderr, time.Second
	for _, v := range p.config.Env {
		cmd.Env = append(cmd.Env, v.Name+"="+v.Value)
	}
	cmd.Env = append(cmd.Env, "KUBERNETES_EXEC_INFO="+string(info))
	if interactive {
		cmd.Stdin = os.Stdin
	}
	return cmd, nil
}

// permitted reports whether the policy of the configuration allows the program at path.
// It reads the policy by name, because client-go has none before 0.35.
func (p *plugin) permitted(path string) bool {
	policy := reflect.ValueOf(p.config).Elem().FieldByName("PluginPolicy")
	if !policy.IsValid() {
		return true
	}
	switch policy.FieldByName("PolicyType").String() {
	case "", "AllowAll":
		return true
	case "Allowlist":
		for _, entry := range policy.FieldByName("Allowlist").Seq2() {
			command := allowedCommand(entry).String()
			allowed, err := exec.LookPath(command)
			resolvesToPath := err == nil && allowed == path
			if command == path || resolvesToPath {
				return true
			}
		}
	}
	return false
}

// allowedCommand returns the field of an AllowlistEntry that names the program. client-go has renamed the field.
func allowedCommand(entry reflect.Value) reflect.Value {
	if command := entry.FieldByName("Command"); command.IsValid() {
		return command
	}
	return entry.FieldByName("Name")
}

// parse returns the credentials in the output of the plugin. Its errors quote nothing of that.
func (p *plugin) parse(output []byte) (c credentials, _ error) {
	var reply authv1.ExecCredential
	decoded := json.Unmarshal(output, &reply) == nil || yaml.Unmarshal(output, &reply) == nil // client-go accepts both.
	if !decoded || reply.APIVersion != p.config.APIVersion || reply.Status == nil {
		return c, p.failure(fmt.Errorf("its output is not an ExecCredential of %s with a status", p.config.APIVersion))
	}
	status := reply.Status
	if c.token = status.Token; status.ExpirationTimestamp != nil {
		c.expires = status.ExpirationTimestamp.Time
	}
	if status.ClientCertificateData != "" || status.ClientKeyData != "" {
		cert, err := tls.X509KeyPair([]byte(status.ClientCertificateData), []byte(status.ClientKeyData))
		if err != nil {
			return credentials{}, p.failure(errors.New("its certificate and its key are not a pair in PEM format"))
		}
		c.cert = &cert
	}
	if c.token == "" && c.cert == nil {
		return c, p.failure(errors.New("it has returned neither a token nor a certificate"))
	}
	return c, nil
}

func (p *plugin) failure(err error) error {
	return fmt.Errorf("the login plugin %s has failed: %w; %w", p.config.Command, err, errLogin)
}
