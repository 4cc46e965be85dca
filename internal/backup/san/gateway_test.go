package san_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/fill"
	"github.com/ashlar-storage/ashlar/internal/backup/san"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

func TestGatewayAsTheSAN(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		const size, offset = 1 << 30, 4 << 20
		c := testcluster.New(t, testcluster.Small())
		c.CreateVolume("old", size)
		host, data := c.Attach("old"), bytes.Repeat([]byte("data"), 1<<18)
		_, err := host.WriteAt(data, offset)
		must(err)
		host.Logout()

		client := san.NewClient("worker-1")
		access := &metav1.SanAccess{Url: "iscsi://" + host.Config.Portal, Initiator: host.Config.Name, Key: 1}
		scan, err := client.Server().Scan(t.Context(), access)
		if err != nil || len(scan.GetLuns()) != 1 {
			t.Fatal(scan, err)
		}
		lun := scan.GetLuns()[0]
		access.Url = lun.GetUrl()
		_, err = client.Server().Reserve(t.Context(), access)
		must(err)
		source, err := client.Open(&metav1.LunSource{Access: access, Size: size, LogicalBlock: lun.GetLogicalBlock(), Identity: lun.GetIdentity()})
		must(err)
		defer source.Close()

		var ranges []fill.Range
		for at := int64(0); at < size; {
			var more []fill.Range
			more, at, err = source.Data(t.Context(), at, size)
			must(err)
			ranges = append(ranges, more...)
		}
		if !slices.Equal(ranges, []fill.Range{{Offset: offset, Length: int64(len(data))}}) {
			t.Errorf("data ranges %v", ranges)
		}
		read := func() error {
			got := make([]byte, len(data))
			err := source.Read(t.Context(), offset, got, fill.Urgent)
			if err == nil && !bytes.Equal(got, data) {
				t.Error("wrong data")
			}
			return err
		}
		must(read())

		time.Sleep(time.Minute) // the gateway pings the idle login
		must(read())

		node := c.Gateways[0].Node
		node.SetIsolated(true)
		if err := read(); !strings.Contains(fmt.Sprint(err), "does not respond") {
			t.Errorf("a read from a silent SAN: %v", err)
		}
		began := time.Now()
		scan, err = client.Server().Scan(t.Context(), access)
		if err != nil || len(scan.GetProblems()) != 1 || time.Since(began) > 10*time.Second {
			t.Errorf("a scan of a silent SAN, after %v: %v, %v", time.Since(began), scan, err)
		}
		node.SetIsolated(false)
		c.Await("the SAN is read again", time.Minute, read)
	})
}
