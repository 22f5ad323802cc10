//go:build !linux

package heliograph

import "os/exec"

// macOS has no signal for the death of a parent.
func endWithParent(*exec.Cmd) {}
