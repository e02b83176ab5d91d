package s3

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distlock/distlock-go/core"
)

func TestWritesHaveEncryptionAndAChecksum(t *testing.T) {
	for query, want := range map[string]string{"": " ", "ssetype=aes256": "AES256 ", "kmskeyid=alias/a": "aws:kms alias/a", "ssetype=aws:kms:dsse&kmskeyid=k": "aws:kms:dsse k"} {
		endpoint := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodPut {
				fail(w, 404, "NoSuchKey")
				return
			}
			const header = "X-Amz-Server-Side-Encryption"
			if got := r.Header.Get(header) + " " + r.Header.Get(header+"-Aws-Kms-Key-Id"); got != want || r.Header.Get("Content-Md5") == "" {
				t.Errorf("%s: %v", query, r.Header)
			}
			fail(w, 403, "AccessDenied")
		})
		for address, client := range map[string]*awss3.Client{"s3://locks?": clientOf(t, endpoint), "s3://id:hunter2@locks?endpoint=" + endpoint + "&": nil} {
			p, err := OpenWith(t.Context(), address+query, client, nil)
			must(t, err)
			if _, err := p.NewLock("a").TryAcquire(t.Context()); !strings.Contains(fmt.Sprint(err), "set ssetype") {
				t.Errorf("%s: %v", query, err)
			}
			must(t, p.Close())
		}
	}
	for _, rest := range []string{"b?ssetype=rot13", "b?ssetype=AES256&kmskeyid=k", "b?kmskeyid=a%0Ab", "b?region=a", "k:s@b", "b?use_path_style=true"} {
		if _, err := OpenWith(t.Context(), "s3://"+rest, clientOf(t, "http://127.0.0.1:0"), nil); !errors.Is(err, core.ErrInvalid) {
			t.Errorf("%s: %v", rest, err)
		}
	}
}

// No request is sent.
func TestEndpointThatMayNameTheBucket(t *testing.T) {
	for endpoint, want := range map[string]bool{
		"a.invalid/locks/": true, "a.invalid/s3/locks": true, "a.invalid/locks/folder": true, "locks.invalid": true,
		"a.invalid/mylocks": false, "locks": false,
	} {
		if got := (&objects{client: clientOf(t, "http://"+endpoint), name: "locks"}).MayNameBucket(); got != want {
			t.Errorf("%s: %v", endpoint, got)
		}
	}
}

func TestLastingRedirectIsAMistake(t *testing.T) {
	b := mock(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", "http://127.0.0.1:0/?hunter2")
		switch r.URL.Path {
		case "/locks/served":
			fail(w, 404, "NoSuchKey")
			return
		case "/locks/elsewhere":
			w.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
			w.WriteHeader(http.StatusMovedPermanently)
			return
		}
		fail(w, 307, "TemporaryRedirect")
	})
	expect := func(path, class, text string) {
		t.Helper()
		if _, err := b.Get(t.Context(), path); outcome(t, err) != class || !strings.Contains(fmt.Sprint(err), text) {
			t.Errorf("got %v, want %s and %q", err, class, text)
		}
	}
	expect("elsewhere", "misconfigured", "eu-west-1")
	b.redirected.Store(new(time.Now().Add(-briefRedirect)))
	expect("a", "misconfigured", "127.0.0.1:0")
	expect("served", "ok", "")
	expect("a", "not ready", "127.0.0.1:0")
}

func TestOnlyRulesThatReachRecordsWarn(t *testing.T) {
	const archive = "<Transition><StorageClass>GLACIER</StorageClass></Transition>"
	const anySize = "<Filter><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></Filter>"
	for rule, want := range map[string]int{
		archive:           0,
		anySize + archive: 1,
		anySize + "<Transition><StorageClass>INTELLIGENT_TIERING</StorageClass></Transition>":                            0,
		"<Filter><ObjectSizeGreaterThan>1000000</ObjectSizeGreaterThan></Filter><Expiration><Days>1</Days></Expiration>": 0,
	} {
		r := &core.Report{Facts: map[string]string{}}
		mock(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Amz-Transition-Default-Minimum-Object-Size", "all_storage_classes_128K")
			fmt.Fprintf(w, "<LifecycleConfiguration><Rule><Status>Enabled</Status>%s</Rule></LifecycleConfiguration>", rule)
		}).Examine(t.Context(), "p/", r)
		if len(r.Warnings) != want {
			t.Errorf("%s: %q", rule, r.Warnings)
		}
	}
	r := &core.Report{Facts: map[string]string{"versioning": "on"}}
	mock(t, func(w http.ResponseWriter, _ *http.Request) { fail(w, 403, "AccessDenied") }).Examine(t.Context(), "p/", r)
	if len(r.Warnings) != 0 || len(r.Advice) != 1 {
		t.Errorf("with unknown rules: %+v", r)
	}
}
