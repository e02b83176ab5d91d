package s3

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
)

// leastPolicy returns the IAM policy that locks need. Without s3:ListBucket, the read of a missing object gets a 403.
func leastPolicy(region string, place bucket.Place) string {
	partition := "aws"
	for _, area := range []string{"cn", "us-gov", "eusc"} {
		if strings.HasPrefix(region, area+"-") {
			partition = "aws-" + area
		}
	}
	arn := "arn:" + partition + ":s3:::" + place.Bucket
	literal := strings.NewReplacer("*", "${*}", "?", "${?}", "$", "${$}").Replace(place.Prefix)
	below, _ := json.Marshal(arn + "/" + literal + "*") // A string cannot fail.
	return fmt.Sprintf(`{"Version":"2012-10-17","Statement":[`+
		`{"Effect":"Allow","Action":["s3:GetObject","s3:PutObject","s3:DeleteObject"],"Resource":%s},`+
		`{"Effect":"Allow","Action":"s3:ListBucket","Resource":%q}]}`, below, arn)
}

// examineRules warns of the lifecycle rules that affect records, and reports whether one removes their old versions.
func examineRules(lifecycle *awss3.GetBucketLifecycleConfigurationOutput, prefix string, r *core.Report) (expiresVersions bool) {
	for _, rule := range lifecycle.Rules {
		filter := cmp.Or(rule.Filter, new(types.LifecycleRuleFilter))
		and := cmp.Or(filter.And, new(types.LifecycleRuleAndOperator))
		scope := aws.ToString(cmp.Or(filter.Prefix, and.Prefix, rule.Prefix)) //nolint:staticcheck // Old rules still have Prefix.
		coversAll := strings.HasPrefix(prefix, scope)
		overlaps := coversAll || strings.HasPrefix(scope, prefix)
		if rule.Status != types.ExpirationStatusEnabled || !overlaps || filter.Tag != nil || len(and.Tags) > 0 {
			continue
		}
		minSize := cmp.Or(filter.ObjectSizeGreaterThan, and.ObjectSizeGreaterThan)
		if aws.ToInt64(minSize) >= largeObject {
			continue
		}
		// A rule's own limits of size replace the bucket's default.
		movesSmall := cmp.Or(minSize, filter.ObjectSizeLessThan, and.ObjectSizeLessThan) != nil ||
			lifecycle.TransitionDefaultMinimumObjectSize != types.TransitionDefaultMinimumObjectSizeAllStorageClasses128k
		archives := movesSmall && slices.ContainsFunc(rule.Transitions, isArchive)
		expiry := cmp.Or(rule.Expiration, new(types.LifecycleExpiration))
		if aws.ToInt32(expiry.Days) > 0 || expiry.Date != nil || archives {
			r.Warnf("the lifecycle rule %q may delete or archive the records of locks and jobs; exclude %q from it", aws.ToString(rule.ID), prefix)
		}
		if coversAll && aws.ToInt64(minSize) == 0 && rule.NoncurrentVersionExpiration != nil {
			expiresVersions = true
		}
	}
	return expiresVersions
}

// largeObject is a size in bytes that only a record with thousands of holders reaches.
const largeObject = 128_000

// isArchive reports whether an object may need a restore before it can be read. Compatible servers have classes of their own.
func isArchive(t types.Transition) bool {
	return !slices.Contains([]types.TransitionStorageClass{"STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR"}, t.StorageClass)
}
