package heliograph

import (
	"os/exec"
	"syscall"
)

func endWithParent(tool *exec.Cmd) {
	tool.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
