package s3

import (
	"cmp"
	"errors"
	"strings"
	"unicode"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/distlock/distlock-go/core/lockurl"
)

// An encryption has the headers that a bucket's policy may demand of each write. The zero value leaves the choice to the bucket.
type encryption struct {
	kind types.ServerSideEncryption // the parameter ssetype, or ""
	key  string                     // the parameter kmskeyid, or ""
}

// setKind ignores the case, as gocloud.dev does.
func (e *encryption) setKind(text string) error {
	for _, kind := range e.kind.Values() {
		if strings.EqualFold(text, string(kind)) {
			e.kind = kind
			return nil
		}
	}
	return errors.New("AES256, aws:kms or aws:kms:dsse")
}

func (e *encryption) validate() error {
	if e.key != "" && e.kind == types.ServerSideEncryptionAes256 {
		return lockurl.Invalid("ssetype=AES256 takes no kmskeyid; write ssetype=aws:kms")
	}
	if strings.ContainsFunc(e.key, unicode.IsControl) {
		return lockurl.Invalid("parameter kmskeyid must be the ID, the alias or the ARN of a key")
	}
	return nil
}

func (e *encryption) apply(in *awss3.PutObjectInput) {
	in.ServerSideEncryption = e.kind
	if e.key != "" {
		in.ServerSideEncryption = cmp.Or(e.kind, types.ServerSideEncryptionAwsKms)
		in.SSEKMSKeyId = &e.key
	}
}
