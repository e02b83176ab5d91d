// Package cloudtest tests what S3, Cloud Storage, Azure Blob and DynamoDB have in common, on loopback.
package cloudtest
