// Command client manages a volume at the console whose address is its argument. TestGeneratedClient generates client.go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	ctx := context.Background()
	c := must(NewClientWithResponses(os.Args[1]))

	create := AdminCreateVolumeJSONRequestBody{Name: new("db"), Size: new("1073741824")}
	once := &AdminCreateVolumeParams{AshlarRequest: new("first")}
	r := must(c.AdminCreateVolumeWithResponse(ctx, once, create))
	if r.JSON200 == nil {
		log.Fatalf("%s", r.Body)
	}
	fmt.Println("created", *r.JSON200.Name, "with", *r.JSON200.Size, "bytes")
	r = must(c.AdminCreateVolumeWithResponse(ctx, once, create))
	fmt.Printf("the same request: %d, changed %s\n", r.StatusCode(), r.HTTPResponse.Header.Get("Ashlar-Changed"))
	r = must(c.AdminCreateVolumeWithResponse(ctx, nil, create))
	fmt.Println("another request:", r.StatusCode(), r.JSONDefault.Code)

	for range 2 {
		r := must(c.AdminResizeVolumeWithResponse(ctx, nil, AdminResizeVolumeJSONRequestBody{Name: new("db"), Size: new("2147483648")}))
		fmt.Println("resized: changed", r.HTTPResponse.Header.Get("Ashlar-Changed"))
	}
	for _, v := range *must(c.AdminListVolumesWithResponse(ctx, nil, AdminListVolumesJSONRequestBody{})).JSON200.Volumes {
		if *v.Name == "db" {
			fmt.Println("listed db with", *v.Size, "bytes")
		}
	}
}
