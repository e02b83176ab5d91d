package s3

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
)

// leastPolicy returns the IAM policy that locks need. Without s3:ListBucket, the read of a missing object gets a 403.
func leastPolicy(region string, place bucket.Place) string {
	partition := "aws"
	for _, area := range []string{"cn", "us-gov"} {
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
func examineRules(rules []types.LifecycleRule, prefix string, r *core.Report) (expiresVersions bool) {
	for _, rule := range rules {
		filter := cmp.Or(rule.Filter, new(types.LifecycleRuleFilter))
		and := cmp.Or(filter.And, new(types.LifecycleRuleAndOperator))
		scope := aws.ToString(cmp.Or(filter.Prefix, and.Prefix, rule.Prefix)) //nolint:staticcheck // Old rules still have Prefix.
		coversAll := strings.HasPrefix(prefix, scope)
		overlaps := coversAll || strings.HasPrefix(scope, prefix)
		if rule.Status != types.ExpirationStatusEnabled || !overlaps || filter.Tag != nil || len(and.Tags) > 0 {
			continue
		}
		expiry := cmp.Or(rule.Expiration, new(types.LifecycleExpiration))
		if aws.ToInt32(expiry.Days) > 0 || expiry.Date != nil || len(rule.Transitions) > 0 {
			r.Warnf("the lifecycle rule %q may delete or archive the records of locks and jobs; exclude %q from it", aws.ToString(rule.ID), prefix)
		}
		anySize := cmp.Or(filter.ObjectSizeGreaterThan, and.ObjectSizeGreaterThan) == nil
		if coversAll && anySize && rule.NoncurrentVersionExpiration != nil {
			expiresVersions = true
		}
	}
	return expiresVersions
}
