package web

import (
	"context"
	"fmt"
	"net"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/status"
)

// ListenAndServe serves the backend of that flag at the address, until ctx ends. It calls listening when it has its address.
func ListenAndServe(ctx context.Context, address, flag string, opts Options, listening func(url string)) error {
	source, err := status.NewSource(flag, opts.Timeout)
	if err != nil {
		return err
	}
	defer func() { output.Warn(source.Close()) }()
	if err := source.Open(ctx); status.IsInvalid(err) { // The page shows any other error.
		return err
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return &exit.Error{Code: exit.Software, Err: fmt.Errorf("%w; choose another address with --listen", err)}
	}
	listening("http://" + listener.Addr().String() + "/")
	return Serve(ctx, listener, source, opts)
}
