package raftnode

import (
	"fmt"

	"go.uber.org/zap"
)

// raftLogger forwards the raft library's log messages to zap.
//
//	Debug, Info ──► dropped        Error ──► Warn
//	Warning ──────► Debug          Fatal, Panic ──► panic: the node found a broken invariant
type raftLogger struct{ L *zap.Logger }

// Debug is dropped.
func (raftLogger) Debug(...any) {}

// Debugf is dropped.
func (raftLogger) Debugf(string, ...any) {}

// Info is dropped: raft logs each vote with it.
func (raftLogger) Info(...any) {}

// Infof is dropped.
func (raftLogger) Infof(string, ...any) {}

// Warning is logged as Debug.
func (r raftLogger) Warning(v ...any) { r.L.Debug(fmt.Sprint(v...)) }

// Warningf is logged as Debug.
func (r raftLogger) Warningf(f string, v ...any) { r.L.Debug(fmt.Sprintf(f, v...)) }

// Error is logged as Warn.
func (r raftLogger) Error(v ...any) { r.L.Warn(fmt.Sprint(v...)) }

// Errorf is logged as Warn.
func (r raftLogger) Errorf(f string, v ...any) { r.L.Warn(fmt.Sprintf(f, v...)) }

// Fatal panics: the caller of the raft node stops the node.
func (raftLogger) Fatal(v ...any) { panic(fmt.Sprint(v...)) }

// Fatalf panics.
func (raftLogger) Fatalf(f string, v ...any) { panic(fmt.Sprintf(f, v...)) }

// Panic panics.
func (raftLogger) Panic(v ...any) { panic(fmt.Sprint(v...)) }

// Panicf panics.
func (raftLogger) Panicf(f string, v ...any) { panic(fmt.Sprintf(f, v...)) }
