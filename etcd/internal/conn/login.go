package conn

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
)

// loginMethod is the gRPC method that issues tokens. The API has no constant for it before 3.7.
const loginMethod = "/etcdserverpb.Auth/Authenticate"

// A Login is a user, a password and the current token. It implements the PerRPCCredentials of gRPC.
//
// It replaces the client's own login, which sends the old token along when it asks for a new one.
// Servers before 3.4.28 refuse that, so the client fails for good once a member has restarted or
// the token has expired.
type Login struct {
	User, Password string

	token atomic.Pointer[string] // nil: the next request logs in first
}

// GetRequestMetadata adds the token to all requests but the login.
func (l *Login) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	request, _ := credentials.RequestInfoFromContext(ctx)
	token := l.token.Load()
	if token == nil || *token == "" || request.Method == loginMethod {
		return nil, nil
	}
	return map[string]string{rpctypes.TokenFieldNameGRPC: *token}, nil
}

// RequireTransportSecurity allows passwords without TLS, as etcd does.
func (*Login) RequireTransportSecurity() bool { return false }

// An authenticator gets the tokens of Config.Login.
type authenticator struct {
	*transport
	background *background

	mu      sync.Mutex
	pending *pendingLogin // in flight, or nil
}

type pendingLogin struct {
	done  chan struct{} // closed when token and err are set
	token *string
	err   error
}

// withLogin calls request, after logging in if there is no token. If the server refuses the token, withLogin
// drops it and returns a transient error. Without a Login it only calls request.
func (a *authenticator) withLogin(ctx context.Context, request func() error) (err error) {
	if a.Login == nil {
		return request()
	}
	token := a.Login.token.Load()
	if token == nil {
		if token, err = a.logIn(ctx); err != nil {
			return err
		}
	}
	err = request()
	if known := rpctypes.Error(err); errors.Is(known, rpctypes.ErrInvalidAuthToken) || errors.Is(known, rpctypes.ErrUserEmpty) || errors.Is(known, rpctypes.ErrAuthOldRevision) {
		a.Login.token.CompareAndSwap(token, nil)
		return rpctypes.ErrInvalidAuthToken
	}
	return err
}

// logIn returns a token. All requests wait for one login, because each costs the server a password hash. It
// goes on when they give up, so that a slow login serves their retries.
func (a *authenticator) logIn(ctx context.Context) (*string, error) {
	a.mu.Lock()
	token, p := a.Login.token.Load(), a.pending
	if token == nil && p == nil {
		p = &pendingLogin{done: make(chan struct{})}
		a.pending = p
		a.background.spawn(func() {
			p.token, p.err = send(a.background.ctx, a.transport, 0, a.authenticate)
			a.mu.Lock()
			defer a.mu.Unlock()
			a.Login.token.Store(p.token)
			a.pending = nil
			close(p.done)
		})
	}
	a.mu.Unlock()
	if token != nil {
		return token, nil
	}
	if err := a.background.await(ctx, p.done); err != nil {
		return nil, err
	}
	return p.token, p.err
}

// authenticate asks for a token, which is empty if the server has no passwords.
func (a *authenticator) authenticate(ctx context.Context) (*string, error) {
	reply, err := a.Client.Authenticate(ctx, a.Login.User, a.Login.Password)
	if errors.Is(err, rpctypes.ErrAuthNotEnabled) {
		return new(string), nil
	} else if err != nil {
		return nil, err
	}
	return &reply.Token, nil
}
