// Package catalog lists the backends that package all adds to those of package distlock. It imports none of them.
//
// The hint for a missing import and the tool read the list. After a change, make generate updates the code
// that cannot: the imports and build tags of package all, and the list of test servers.
//
// The tool is another module, and may be built with a later version of this one. So the API here may only grow.
package catalog

import "slices"

// Backends returns the catalog, one backend a line.
func Backends() []Backend {
	return []Backend{
		{"etcd", "etcd", []string{"etcd", "etcds"}, "etcd://host:2379", "", "no compaction, a restore, members that are down or belong to another cluster"},
		{"kubernetes", "Kubernetes", []string{"kubernetes", "k8s"}, "kubernetes:", "Lease", "missing permissions, a wrong clock"},
		{"mongodb", "MongoDB", []string{"mongodb", "mongodb+srv"}, "mongodb://host/database", "document", "an arbiter, a lease that is too short for an election, a wrong clock"},
		{"dynamodb", "DynamoDB", []string{"dynamodb"}, "dynamodb://table", "item", "a global table without strong consistency, ignored conditions, a TTL"},
		{"s3", "S3", []string{"s3"}, "s3://bucket/prefix", "object", "ignored conditions, missing permissions, versioning, lifecycle rules"},
		{"gcs", "Cloud Storage", []string{"gs", "gcs"}, "gs://bucket/prefix", "object", "missing permissions, versioning, lifecycle rules"},
		{"azblob", "Azure Blob", []string{"azblob"}, "azblob://container/prefix", "blob", "missing permissions, versioning"},
	}
}

// A Backend is a module whose package has a function Scheme.
type Backend struct {
	Name    string   // of its folder and package, and in events; the build tag "no" + Name leaves it out
	Title   string   // in the tool's help and in the docs
	Schemes []string // of its URLs, the usual one first
	Example string   // a URL, for the tool's help
	Item    string   // what it stores for a name until distlock gc removes it; "" if nothing
	Checks  string   // the main problems that distlock doctor finds
}

// ByScheme returns the backend that has a URL scheme.
func ByScheme(scheme string) (Backend, bool) {
	for _, b := range Backends() {
		if slices.Contains(b.Schemes, scheme) {
			return b, true
		}
	}
	return Backend{}, false
}
