package initiator

import (
	"crypto/md5" //nolint:gosec // RFC 7143 requires it for CHAP
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// chapAnswer returns the keys that continue a CHAP exchange after the target's response, or nil. The target refuses the
// answer to a challenge that could not be parsed.
func chapAnswer(cfg Config, response []byte) []byte {
	keys := map[string]string{}
	for pair := range strings.SplitSeq(string(response), "\x00") {
		key, value, _ := strings.Cut(pair, "=")
		keys[key] = value
	}
	switch {
	case keys["AuthMethod"] == "CHAP":
		return []byte("CHAP_A=5\x00")
	case keys["CHAP_C"] == "":
		return nil
	}
	id, _ := strconv.ParseUint(keys["CHAP_I"], 0, 8)
	challenge, _ := hex.DecodeString(strings.TrimPrefix(keys["CHAP_C"], "0x"))
	sum := md5.Sum(slices.Concat([]byte{byte(id)}, []byte(cfg.ChapSecret), challenge)) //nolint:gosec // see the import
	return fmt.Appendf(nil, "CHAP_N=%s\x00CHAP_R=0x%x\x00", cfg.ChapUser, sum)
}
