package cli

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

type sampleOut struct {
	ID            uint64       `json:"id"`
	CapacityBytes uint64       `json:"capacity_bytes"`
	Rack          string       `json:"rack"     from:"Zone"`
	State         string       `json:"state"    from:"-"`
	Location      *locationOut `json:"location"`
}

func (o *sampleOut) derive(from proto.Message) { o.State = from.(*metav1.Chunkserver).GetPool() + "!" }

func TestConverter(t *testing.T) {
	convert := converter[[]*metav1.Chunkserver, []sampleOut]()
	for want, from := range map[string][]*metav1.Chunkserver{
		`[]`: nil,
		`[{"id":0,"capacity_bytes":0,"rack":"","state":"!","location":null}]`: {nil},
		`[{"id":1,"capacity_bytes":2,"rack":"z","state":"p!","location":{"machine":"m","dir":"","device":"","drives":[],"summary":"","encrypted":false}}]`: {
			{Id: 1, Capacity: 2, Zone: "z", Pool: "p", Location: &metav1.DiskLocation{Machine: "m"}},
		},
	} {
		if got, err := json.Marshal(convert(from)); err != nil || string(got) != want {
			t.Errorf("got %s, %v\nwant %s", got, err, want)
		}
	}
}

// TestEveryConverter: each field of each JSON form has a source.
func TestEveryConverter(t *testing.T) {
	if len(lazyCopiers) < 10 {
		t.Fatalf("only %d converters are known", len(lazyCopiers))
	}
	for _, build := range lazyCopiers {
		build() // panics at a mistake
	}
}

func TestConverterRefusesMistakes(t *testing.T) {
	from := reflect.TypeFor[*metav1.Chunkserver]()
	for want, build := range map[string]func(){
		"has no field for": func() { copierOf(reflect.TypeFor[struct{ Colour string }](), from) },
		"cannot convert":   func() { copierOf(reflect.TypeFor[struct{ ID uint32 }](), from) },
	} {
		t.Run(want, func(t *testing.T) {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("got %q", got)
				}
			}()
			build()
		})
	}
}
