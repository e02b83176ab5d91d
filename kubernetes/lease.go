package kubernetes

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
)

// This file is the stored format: how a record becomes a Lease.

const (
	// kindLabel marks our Leases. Its value is the first letter of the key, so that List can select by it.
	kindLabel = "distlock.github.io/kind"

	keyAnnotation     = "distlock.github.io/key"     // percent-encoded
	versionAnnotation = "distlock.github.io/version" // decimal
	recordAnnotation  = "distlock.github.io/record"  // base64
	timersAnnotation  = "distlock.github.io/timers"  // base64; missing until a lease is overdue

	// holderAnnotation repeats the holderIdentity that we wrote last. If the two differ, another program has
	// written the spec since.
	holderAnnotation = "distlock.github.io/holder"

	// hashedSuffix ends the name of each Lease that is not named after its lock.
	hashedSuffix = ".distlock"

	// maxValue keeps the annotations, after base64, below their limit of 256 KiB.
	maxValue = 180 << 10

	microTime = "2006-01-02T15:04:05.000000Z"
)

var (
	objectName = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)
	})
	notAlphanumeric = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[^a-z0-9]+`) })
)

// leaseName returns the name of a key's Lease. A lock keeps its name if that is a valid one, so that
// client-go finds the same Lease. Any other name is a readable part, a hash of the key, and hashedSuffix.
func leaseName(key string) string {
	if name := key[1:]; key[0] == 'l' && objectName().MatchString(name) && !strings.HasSuffix(name, hashedSuffix) {
		return name
	}
	readable := notAlphanumeric().ReplaceAllString(strings.ToLower(key[1:]), "-")
	readable = strings.Trim(readable[:min(len(readable), 21)], "-")
	sum := sha256.Sum256([]byte(key))
	return strings.TrimPrefix(fmt.Sprintf("%s-%x%s", readable, sum[:16], hashedSuffix), "-")
}

// kindOf returns the value of kindLabel for a key, or for a prefix of keys.
func kindOf(key string) string {
	if letter := key[0] | 0x20; letter >= 'a' && letter <= 'z' {
		return key[:1]
	}
	return "other"
}

// A lease has the fields of a coordination.k8s.io/v1 Lease that we use. Empty ones are left out of a patch.
type lease struct {
	Metadata struct {
		Name            string            `json:"name"`
		ResourceVersion string            `json:"resourceVersion,omitempty"`
		Labels          map[string]string `json:"labels"`
		Annotations     map[string]string `json:"annotations"`
	} `json:"metadata"`
	Spec struct {
		HolderIdentity       *string `json:"holderIdentity,omitempty"`
		LeaseDurationSeconds int64   `json:"leaseDurationSeconds,omitempty"`
		AcquireTime          string  `json:"acquireTime,omitempty"`
		RenewTime            string  `json:"renewTime,omitempty"`
	} `json:"spec"`
}

// newLease returns the Lease of a record, for a create or a merge patch.
func newLease(key string, r record.Record) *lease {
	l, h := new(lease), r.Holder
	if h.Foreign {
		h.Identity = "" // The spec stays as it is, and differs from the annotation.
	} else {
		l.Spec.HolderIdentity = &h.Identity
	}
	if h.Identity != "" {
		l.Spec.LeaseDurationSeconds = int64((h.Lease + time.Second - 1) / time.Second) // Round up: others must wait out our lease.
		l.Spec.AcquireTime, l.Spec.RenewTime = h.Acquired.UTC().Format(microTime), h.Renewed.UTC().Format(microTime)
	}
	l.Metadata.Name = leaseName(key)
	l.Metadata.Labels = map[string]string{kindLabel: kindOf(key)}
	l.Metadata.Annotations = map[string]string{
		keyAnnotation:     url.PathEscape(key),
		versionAnnotation: strconv.FormatUint(r.Version, 10),
		recordAnnotation:  base64.StdEncoding.EncodeToString(r.Value),
		holderAnnotation:  h.Identity,
	}
	if len(r.Timers) > 0 {
		l.Metadata.Annotations[timersAnnotation] = base64.StdEncoding.EncodeToString(r.Timers)
	}
	return l
}

// record returns the record of a Lease, without Now. A Lease that another program has created has version 1.
func (l *lease) record() (record.Record, error) {
	annotations := l.Metadata.Annotations
	version, versionErr := strconv.ParseUint(cmp.Or(annotations[versionAnnotation], "1"), 10, 63)
	value, valueErr := base64.StdEncoding.DecodeString(annotations[recordAnnotation])
	if version == 0 || versionErr != nil || valueErr != nil {
		err := fmt.Errorf("the distlock annotations of the Lease %q are damaged; delete it once nobody holds it", l.Metadata.Name)
		return record.Record{}, driver.WithKind(err, errors.ErrUnsupported)
	}
	r := record.Record{Version: version, Value: value, Tag: l.Metadata.ResourceVersion}
	if timers, err := base64.StdEncoding.DecodeString(annotations[timersAnnotation]); err == nil {
		r.Timers = timers // Without them, leases only expire later.
	}
	identity := *cmp.Or(l.Spec.HolderIdentity, new(string))
	if identity != "" {
		// A time that is missing stays zero. The server accepts no other format.
		acquired, _ := time.Parse(time.RFC3339Nano, l.Spec.AcquireTime)
		renewed, _ := time.Parse(time.RFC3339Nano, l.Spec.RenewTime)
		r.Holder = record.PublicHolder{Identity: identity, Acquired: acquired, Renewed: renewed, Lease: time.Duration(l.Spec.LeaseDurationSeconds) * time.Second}
	}
	r.Holder.Foreign = identity != annotations[holderAnnotation]
	return r, nil
}

// key returns the key of one of our Leases. It reports false for a copy under another name.
func (l *lease) key() (string, bool) {
	key, err := url.PathUnescape(l.Metadata.Annotations[keyAnnotation])
	return key, err == nil && key != "" && leaseName(key) == l.Metadata.Name
}
