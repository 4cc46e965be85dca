package life

import (
	"os"
	"path/filepath"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// failingShare is the share of the requests that fail while the bucket has a fault.
const failingShare = 0.2

// addRepository adds $DIR/repository as a directory, or through an S3 server.
func (g *generator) addRepository() {
	if g.features["bucket"] {
		g.step("bucket add")
	} else {
		g.ashlar("repository add offsite $DIR/repository --key-file $DIR/key")
	}
}

// failRequests lets a backup meet the faults. They last until the end of the incident.
func (g *generator) failRequests() {
	g.step("bucket fail %d", g.rnd.IntN(1000))
	g.backUp()
	g.step("pause 3s")
}

func (l *life) bucketStep(c *transcript.Call) {
	if c.Args[0] == "fail" {
		// The server checks no checksums, so it would store an upload with a flipped bit.
		l.bucket.SetHook(buckettest.Random(uint64(number(c.Args[1])), failingShare,
			buckettest.InternalError, buckettest.SlowDown, buckettest.Timeout, buckettest.LoseReply, buckettest.Late, buckettest.Truncate))
		l.bucketFails = true
		return
	}

	t := l.script.TB()
	dir := filepath.Join(l.script.Dir, "repository")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	l.bucket = buckettest.StartProxy(t, buckettest.ServeDirectory(t, dir))
	r := l.run("ashlar repository add offsite s3://%s --endpoint %s --credentials-file %s --key-file $DIR/key",
		l.bucket.Bucket, l.bucket.Endpoint, l.bucket.CredentialsFile(t))
	if r.Err != nil {
		violated("work", "the bucket cannot be added: %s", r.Stderr)
	}
}

// repairBucket lets the requests that have timed out take effect. It reports whether the bucket had a fault.
func (l *life) repairBucket() bool {
	if !l.bucketFails {
		return false
	}
	l.bucket.SetHook(nil)
	l.note("the bucket works again after the faults %v; %d late requests take effect", l.bucket.Actions(), l.bucket.LandLate())
	if len(l.bucket.Actions()) > 0 {
		l.count("failed bucket request")
	}
	l.bucket.ResetCounters()
	l.bucketFails = false
	l.repositoryTroubled = time.Now()
	return true
}
