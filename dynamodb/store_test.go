package dynamodb

import (
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

func TestFirstLockTakesThreeRequests(t *testing.T) {
	f := newFront(t, nil)
	must(t, acquire(t, f.url+"&lease=1h"))
	_, err := open(t, f.url).GC(t.Context(), 0) // It must keep the proof.
	must(t, err)
	f.set(nil)
	must(t, acquire(t, f.url+"&lease=1h"))
	if got := slices.Sorted(slices.Values(f.set(nil))); !slices.Equal(got, []string{"BatchGetItem", "DescribeTable", "PutItem"}) {
		t.Errorf("the requests are %v", got)
	}
}

func TestPairTakesTwoRequests(t *testing.T) {
	f := newFront(t, nil)
	lock := open(t, f.url+"&lease=1h").NewLock("pair")
	var requests atomic.Int32
	f.set(func(x *exchange) {
		if strings.Contains(fmt.Sprint(x.request), base64.StdEncoding.EncodeToString([]byte("lpair"))) { // A sweep may run meanwhile.
			requests.Add(1)
		}
	})
	for _, want := range []int32{3, 2} {
		h, err := lock.Acquire(t.Context())
		must(t, err)
		must(t, h.Release(t.Context()))
		if got := requests.Swap(0); got != want {
			t.Errorf("a pair took %d requests, want %d", got, want)
		}
	}
}

// ignore removes the conditions of an operation that begin with a text.
func ignore(operation, condition string) func(*exchange) {
	return func(x *exchange) {
		if x.operation == operation && strings.HasPrefix(fmt.Sprint(x.request["ConditionExpression"]), condition) {
			maps.DeleteFunc(x.request, func(field string, _ any) bool { return strings.Contains(field, "Expression") })
		}
	}
}

// describeAs replaces fields of the table's description.
func describeAs(fields object) func(*exchange) {
	return func(x *exchange) {
		if x.operation == "DescribeTable" {
			x.forward()
			maps.Copy(x.reply["Table"].(object), fields)
		}
	}
}

func TestServerThatIgnoresConditionsIsRefused(t *testing.T) {
	for reason, edit := range map[string]func(*exchange){
		"replaces an object that has changed": ignore("PutItem", "#v"),
		"overwrites an object":                ignore("PutItem", "attribute_not_exists"),
		"deletes an object that has changed":  ignore("DeleteItem", ""),
		"creates a missing object": func(x *exchange) {
			if x.request["ConditionExpression"] == "#v = :v" {
				x.request["ConditionExpression"] = "#v = :v OR attribute_not_exists(pk)"
			}
		},
		"replaces an object": func(x *exchange) {
			if x.request["ConditionExpression"] == "#v = :v" {
				x.request["ConditionExpression"] = "#v >= :v"
			}
		},
	} {
		f := newFront(t, edit)
		wantError(t, acquire(t, f.url), core.Unsupported, reason)
		_, err := open(t, f.url).GC(t.Context(), 0)
		wantError(t, err, core.Unsupported, "conditions")
	}
}

func TestProofCountsNeitherForCheckNorForACopy(t *testing.T) {
	f := newFront(t, nil)
	must(t, acquire(t, f.url))
	f.set(ignore("DeleteItem", ""))
	_, err := open(t, f.url).Check(t.Context())
	wantError(t, err, core.Unsupported, "conditions")
	wantError(t, acquire(t, f.url), core.Unsupported, "conditions") // The proof is withdrawn.
	f.set(nil)
	must(t, acquire(t, f.url))
	f.set(func(x *exchange) {
		ignore("DeleteItem", "")(x)
		describeAs(object{"TableId": "copy"})(x)
	})
	wantError(t, acquire(t, f.url), core.Unsupported, "conditions")
}

func TestProofHasAnAddressAndNoLifetime(t *testing.T) {
	f := newFront(t, nil)
	g := openStore(t, f.url).guard
	must(t, g.allowWrites(t.Context()))
	r, err := g.table.get(t.Context(), g.proofKey)
	must(t, err)
	old := fmt.Appendf(nil, `{"table":%q,"tested":"2001-01-01T00:00:00Z"}`, *g.identity.Load())
	_, _, err = g.table.put(t.Context(), g.proofKey, r.Version, record.Record{Version: 1, Value: old})
	must(t, err)
	f.set(nil)
	must(t, openStore(t, f.url).guard.allowWrites(t.Context()))
	if got := f.set(nil); len(got) != 2 {
		t.Errorf("with an old proof, the requests are %v", got)
	}
	other := openStore(t, newFront(t, ignore("PutItem", "")).url)
	other.table.namespace = g.table.namespace
	wantError(t, other.guard.allowWrites(t.Context()), core.Unsupported, "conditions")
}

// inRaces applies an edit to the writes, of which those of the races come first.
func inRaces(edit func(*exchange)) func(*exchange) {
	return func(x *exchange) {
		if x.operation == "PutItem" {
			edit(x)
		}
	}
}

func TestTwoWinnersAreRememberedUntilACheckPasses(t *testing.T) {
	f := newFront(t, inRaces(ignore("PutItem", "")))
	wantError(t, acquire(t, f.url), core.Unsupported, "overwrites")
	f.set(nil)
	wantError(t, acquire(t, f.url), core.Unsupported, "earlier test")
	_, err := openStore(t, f.url).Examine(t.Context())
	must(t, err)
	must(t, acquire(t, f.url))
}

func TestFaultsStoreNoRefusal(t *testing.T) {
	for _, status := range []int{500, 503} {
		f := newFront(t, inRaces(func(x *exchange) {
			if x.forward(); x.status == 200 {
				x.answer(status, nil)
			}
		}))
		wantError(t, openStore(t, f.url).guard.allowWrites(t.Context()), core.NotReady, "")
		f.set(nil)
		must(t, acquire(t, f.url))
	}
}

func TestProofNeedsACompleteRace(t *testing.T) {
	f := newFront(t, inRaces(func(x *exchange) {
		if isProof := x.request["Item"].(object)["value"] != nil; !isProof {
			x.answer(503, nil)
		}
	}))
	_, err := openStore(t, f.url).Examine(t.Context())
	wantError(t, err, core.NotReady, "503")
}

// Each call ends with the first write that it causes, so only a probe that outlasts its callers can pass.
func TestProbeOutlastsItsCallers(t *testing.T) {
	f := newFront(t, nil)
	g := openStore(t, f.url).guard
	var err error
	for range 100 {
		ctx, cancel := context.WithCancel(t.Context())
		f.set(func(x *exchange) {
			if x.operation == "PutItem" {
				cancel()
			}
		})
		err = g.allowWrites(ctx)
		cancel()
	}
	must(t, err)
}

func TestDefaultPoll(t *testing.T) {
	var o record.Options
	must(t, newDriver().Common(&o).Complete())
	if o.Poll != 50*time.Millisecond {
		t.Errorf("Poll is %v", o.Poll)
	}
}

func TestUnfitTablesAreRefused(t *testing.T) {
	replicas := []object{{"RegionName": "eu-west-1"}}
	f := newFront(t, describeAs(object{"Replicas": replicas, "MultiRegionConsistency": "STRONG"}))
	must(t, acquire(t, f.url))
	for _, fields := range []object{{"Replicas": replicas}, {"Replicas": replicas, "MultiRegionConsistency": "EVENTUAL"}, {"GlobalTableVersion": "2017.11.29"}} {
		f.set(describeAs(fields))
		wantError(t, acquire(t, f.url), core.Unsupported, "global table")
	}
	f.set(describeAs(object{"KeySchema": []object{{"AttributeName": "pk", "KeyType": "HASH"}}}))
	wantError(t, acquire(t, f.url), core.Misconfigured, "create-table")
}

func TestDeniedRequestGrantsNothing(t *testing.T) {
	for _, operation := range []string{"DescribeTable", "BatchGetItem", "GetItem", "PutItem", "DeleteItem"} {
		f := newFront(t, func(x *exchange) {
			if x.operation == operation {
				x.answer(400, object{"__type": "AccessDeniedException"})
			}
		})
		wantError(t, acquire(t, f.url), core.Denied, "dynamodb:"+operation)
	}
}

func TestUnprocessedKeyIsNotFree(t *testing.T) {
	f := newFront(t, func(x *exchange) {
		if x.operation == "BatchGetItem" {
			x.answer(200, object{"UnprocessedKeys": x.request["RequestItems"]})
		}
	})
	_, _, err := openStore(t, f.url).Swap(t.Context(), "k", record.Record{}, record.Record{Version: 7})
	must(t, err)
	if r, err := openStore(t, f.url).Read(t.Context(), "k"); r.Version != 7 {
		t.Errorf("Read returned %v, %v", r, err)
	}
}

// The emulator is always consistent, and its pages are large.
func TestReadsAreConsistentAndFollowPages(t *testing.T) {
	s := openStore(t, newFront(t, func(x *exchange) {
		isRead := x.operation == "Query" || strings.HasSuffix(x.operation, "GetItem")
		if isRead && !strings.Contains(fmt.Sprint(x.request), "ConsistentRead:true") {
			t.Errorf("%s is not consistent", x.operation)
		}
		if x.operation == "Query" {
			x.request["Limit"] = 1
		}
	}).url)
	const n = 2 * shards
	for i := range n {
		for key, value := range map[string]string{"lheld": "v", "lfree": "", record.InternalKeys + "held": "v", record.InternalKeys + "free": ""} {
			_, _, err := s.Swap(t.Context(), fmt.Sprint(key, i), record.Record{}, record.Record{Version: 1, Value: []byte(value)})
			must(t, err)
		}
	}
	listed, err := s.List(t.Context(), "l")
	must(t, err)
	scanned, err := s.Scan(t.Context(), "", 2)
	must(t, err)
	swept, err := s.Sweep(t.Context(), 2)
	must(t, err)
	if len(listed) != n || len(scanned) != 2*n || swept != 2*n {
		t.Errorf("%d records were listed, %d scanned and %d swept", len(listed), len(scanned), swept)
	}
}

func TestCheckReportsTTLAndPolicy(t *testing.T) {
	for attribute, warnings := range map[string]int{"version": 1, "expires": 0} {
		f := newFront(t, func(x *exchange) {
			if x.operation == "DescribeTimeToLive" {
				x.answer(200, object{"TimeToLiveDescription": object{"TimeToLiveStatus": "ENABLED", "AttributeName": attribute}})
			}
		})
		report, err := openStore(t, f.url).Examine(t.Context())
		must(t, err)
		if len(report.Warnings) != warnings || !strings.Contains(fmt.Sprint(report), "TTL") {
			t.Errorf("with a TTL on %s: %+v", attribute, report)
		}
		for _, operation := range f.set(nil) {
			if operation != "DescribeTimeToLive" && !strings.Contains(report.Facts["least_policy"], "dynamodb:"+operation) {
				t.Errorf("the policy lacks %s", operation)
			}
		}
	}
}

func TestStoredFormat(t *testing.T) {
	got := namespace("n").encode("123456789", record.Record{Version: 7, Value: []byte("v"), Timers: []byte("t")})
	want := item{
		"pk": &types.AttributeValueMemberS{Value: "n#locks#2"}, "sk": binary([]byte("123456789")),
		"version": number(7), "value": binary([]byte("v")), "timers": binary([]byte("t")),
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the item is %v", got)
	}
	for _, damage := range []item{{"version": nil}, {"version": number(1 << 63)}, {"value": number(1)}, {"aws:rep:updateregion": number(1)}} {
		it := maps.Clone(want)
		maps.Copy(it, damage)
		if _, _, err := decode(it); err == nil {
			t.Errorf("%v is accepted", damage)
		}
	}
}
