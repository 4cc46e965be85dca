package daemon

import (
	"fmt"
	"io"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// LogLevel parses a log level: debug, info, warn or error.
func LogLevel(text string) (zapcore.Level, error) {
	level, err := zapcore.ParseLevel(text)
	if err != nil || text == "" {
		return 0, fmt.Errorf("%q is not a log level: use debug, info, warn or error", text)
	}
	return level, nil
}

// NewLogger returns a logger that writes one JSON object per line to w. level is debug, info, warn or error.
func NewLogger(w io.Writer, level string) (*zap.Logger, error) {
	lvl, err := LogLevel(level)
	if err != nil {
		return nil, err
	}
	enc := zap.NewProductionEncoderConfig()
	enc.EncodeTime = zapcore.ISO8601TimeEncoder
	enc.EncodeDuration = zapcore.StringDurationEncoder
	core := zapcore.NewCore(zapcore.NewJSONEncoder(enc), zapcore.Lock(zapcore.AddSync(w)), lvl)
	return zap.New(core), nil
}
