// Takes a subject of each format through its life, with franz-go's registry client.
// Usage: go run . URL
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"
)

func must[T any](value T, err error) T {
	expect(err, nil)
	return value
}

func expect[T comparable](actual, expected T) {
	if actual != expected {
		panic(fmt.Sprintf("expected %v, got %v", expected, actual))
	}
}

func use(client *sr.Client, format sr.SchemaType, text, otherType string) {
	ctx, subject := context.Background(), "go-"+format.String()
	schema := sr.Schema{Type: format, Schema: text}
	created := must(client.CreateSchema(ctx, subject, schema))
	expect(created.Version, 1)
	fetched := must(client.SchemaByID(ctx, created.ID))
	expect(fetched.Type, format)
	expect(must(client.LookupSchema(ctx, subject, fetched)).ID, created.ID)
	expect(must(client.SchemaTextByVersion(ctx, subject, -1)), fetched.Schema)
	expect(len(must(client.Schemas(ctx, subject))), 1)

	level := sr.SetCompatibility{Level: sr.CompatFull}
	expect(client.SetCompatibility(ctx, level, subject)[0].Err, nil)
	expect(client.Compatibility(ctx, subject)[0].Level, sr.CompatFull)
	breaking := sr.Schema{Type: format, Schema: strings.Replace(text, "string", otherType, 1)}
	expect(must(client.CheckCompatibility(ctx, subject, -1, breaking)).Is, false)
	expect(must(client.CheckCompatibility(ctx, subject, -1, schema)).Is, true)

	expect(client.SetMode(ctx, sr.ModeReadOnly, subject)[0].Err, nil)
	_, err := client.DeleteSubject(ctx, subject, sr.SoftDelete)
	var refusal *sr.ResponseError
	expect(errors.As(err, &refusal), true)
	expect(refusal.ErrorCode, 42205)
	expect(client.ResetMode(ctx, subject)[0].Err, nil)
	expect(len(must(client.DeleteSubject(ctx, subject, sr.SoftDelete))), 1)
}

func main() {
	client := must(sr.NewClient(sr.URLs(os.Args[1])))
	use(client, sr.TypeAvro, `{"type": "array", "items": "string"}`, "int")
	use(client, sr.TypeJSON, `{"type": "string"}`, "integer")
	use(client, sr.TypeProtobuf, `syntax = "proto3"; message Name { string text = 1; }`, "int32")
}
