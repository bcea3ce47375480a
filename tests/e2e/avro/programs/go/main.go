// franz-go's registry client registers, evolves and deletes. Its argument is the registry's URL.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/sr"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func same(found, expected any) {
	if fmt.Sprint(found) != fmt.Sprint(expected) {
		panic(fmt.Sprint(found, " is not ", expected))
	}
}

func code[T any](_ T, err error) int {
	var refusal *sr.ResponseError
	if errors.As(err, &refusal) {
		return refusal.ErrorCode
	}
	return 0
}

func record(moreFields string) sr.Schema {
	return sr.Schema{Schema: `{"type":"record","name":"G","fields":[{"name":"a","type":"int"}` + moreFields + `]}`}
}

func main() {
	ctx, client := context.Background(), must(sr.NewClient(sr.URLs(os.Args[1])))
	one, two, breaking := record(""), record(`,{"name":"b","type":"int","default":0}`), record(`,{"name":"c","type":"int"}`)
	first := must(client.CreateSchema(ctx, "go", one))
	same(must(client.CreateSchema(ctx, "go", two)).Version, 2)
	same(must(client.SchemaByID(ctx, first.ID)).Schema, one.Schema)
	same(must(client.SchemaTextByVersion(ctx, "go", -1)), two.Schema)
	same(must(client.LookupSchema(ctx, "go", one)).ID, first.ID)
	same(must(client.CheckCompatibility(ctx, "go", -1, breaking)).Is, false)
	same(code(client.CreateSchema(ctx, "go", breaking)), 409)
	same(client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatForwardTransitive}, "go")[0].Err, nil)
	same(client.Compatibility(ctx, "go")[0].Level, sr.CompatForwardTransitive)
	must(client.CreateSchema(ctx, "go", breaking))
	same(len(must(client.Schemas(ctx, "go"))), 3)
	same(client.Mode(ctx)[0].Mode, sr.ModeReadWrite)

	proto := sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; message M { int32 a = 1; }`}
	same(must(client.SchemaByID(ctx, must(client.CreateSchema(ctx, "go-proto", proto)).ID)), proto)

	same(client.DeleteSchema(ctx, "go", 3, sr.SoftDelete), nil)
	same(must(client.SubjectVersions(ctx, "go")), []int{1, 2})
	same(must(client.DeleteSubject(ctx, "go", sr.SoftDelete)), []int{1, 2})
	same(must(client.DeleteSubject(ctx, "go", sr.HardDelete)), []int{1, 2, 3})
	same(code(client.SchemaByID(ctx, first.ID)), 40403)
}
