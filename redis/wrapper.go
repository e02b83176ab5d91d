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
		// Interface would refuse a value that was reached through an unexported type.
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

// inside returns what a wrapper wraps, or the zero Value.
func inside(v reflect.Value) reflect.Value {
	if v.Kind() == reflect.Interface {
		return v.Elem()
	}
	target := reflect.Indirect(v)
	if target.IsValid() && v.CanInterface() {
		if w, ok := reflect.TypeAssert[interface {
			Unwrap() goredis.UniversalClient
		}](v); ok {
			return reflect.ValueOf(w.Unwrap())
		}
	}
	if target.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	var embedded []reflect.Value
	for field, value := range target.Fields() {
		if value.Kind() == reflect.Struct && value.CanAddr() {
			value = value.Addr()
		}
		if field.Anonymous && value.Type().Implements(reflect.TypeFor[goredis.UniversalClient]()) {
			embedded = append(embedded, value)
		}
	}
	if len(embedded) != 1 { // A guess could put the locks on another server.
		return reflect.Value{}
	}
	return embedded[0]
}
