package redis

import (
	"reflect"

	goredis "github.com/redis/go-redis/v9"
)

// maxWrappers ends the search in a wrapper that contains itself.
const maxWrappers = 100

// unwrapClient returns the client of go-redis inside a wrapper, or else the wrapper. The interface is not enough
// for a provider, which needs the client's timeouts and the nodes of a cluster.
func unwrapClient(client goredis.UniversalClient) goredis.UniversalClient {
	v := reflect.ValueOf(client)
	for i := 0; v.IsValid() && i < maxWrappers; i++ {
		// UnsafePointer is needed because v.Interface panics for a value that was reached through an unexported field.
		switch v.Type() {
		case reflect.TypeFor[*goredis.Client]():
			return (*goredis.Client)(v.UnsafePointer())
		case reflect.TypeFor[*goredis.ClusterClient]():
			return (*goredis.ClusterClient)(v.UnsafePointer())
		}
		v = inside(v)
	}
	return client
}

// inside removes one layer of wrapping: an interface, a type with an Unwrap method, or a struct that embeds a
// client. It returns the zero Value if v is none of these.
func inside(v reflect.Value) reflect.Value {
	if v.Kind() == reflect.Interface {
		return v.Elem()
	}
	target := reflect.Indirect(v)
	if !target.IsValid() { // a nil pointer
		return reflect.Value{}
	}
	if v.CanInterface() { // Otherwise v is an unexported field, whose methods cannot be called.
		type unwrapper = interface {
			Unwrap() goredis.UniversalClient
		}
		if wrapper, ok := reflect.TypeAssert[unwrapper](v); ok {
			return reflect.ValueOf(wrapper.Unwrap())
		}
	}
	if target.Kind() == reflect.Struct {
		return embeddedClient(target)
	}
	return reflect.Value{}
}

// embeddedClient returns the client that a struct embeds, or the zero Value unless there is exactly one.
func embeddedClient(wrapper reflect.Value) reflect.Value {
	var clients []reflect.Value
	for field, value := range wrapper.Fields() {
		if value.Kind() == reflect.Struct && value.CanAddr() {
			value = value.Addr() // The methods of a client that is embedded by value may have pointer receivers.
		}
		if field.Anonymous && value.Type().Implements(reflect.TypeFor[goredis.UniversalClient]()) {
			clients = append(clients, value)
		}
	}
	if len(clients) != 1 { // A guess could put the locks on another server.
		return reflect.Value{}
	}
	return clients[0]
}
