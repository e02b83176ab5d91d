module github.com/distlock/distlock-go/gcs

go 1.27.0

require (
	cloud.google.com/go/compute/metadata v0.3.0
	github.com/distlock/distlock-go/core v0.0.0-20270110124314-0e7ec2452b20
	golang.org/x/oauth2 v0.27.0
)
