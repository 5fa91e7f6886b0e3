package main

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"
)

// wallEpoch is the number of seconds from 1885 to 1970. Go's time.Now adds it to the system's seconds, and then
// shifts the sum by 33 bits to check its range.
const wallEpoch = 2682288000

// stepClock sets the wall clock of a running Go program ahead of the system's, by changing wallEpoch in its memory.
// Its monotonic clock and all other processes are unaffected. It needs amd64.
func (p *program) stepClock(ahead time.Duration) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.proc == nil {
		return fmt.Errorf("%s does not run", p.id)
	}
	address, err := epochAddress(p.proc.Path)
	if err != nil {
		return err
	}
	memory, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", p.proc.Process.Pid), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = memory.WriteAt(binary.LittleEndian.AppendUint32(nil, wallEpoch+uint32(ahead.Seconds())), address)
	return errors.Join(err, memory.Close())
}

// epochAddress finds wallEpoch in the code of time.Now.
func epochAddress(path string) (int64, error) {
	file, err := elf.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	text := file.Section(".text")
	if text == nil || file.Type != elf.ET_EXEC || file.Machine != elf.EM_X86_64 {
		return 0, fmt.Errorf("%s is not an amd64 program with fixed addresses", path)
	}
	code, err := text.Data()
	if err != nil {
		return 0, err
	}
	var found []int64
	epoch := binary.LittleEndian.AppendUint32(nil, wallEpoch)
	for at := 0; ; at += len(epoch) {
		i := bytes.Index(code[at:], epoch)
		if i < 0 {
			break
		}
		if at += i; shiftsBy33(code[at:min(at+20, len(code))]) {
			found = append(found, int64(text.Addr)+int64(at))
		}
	}
	if len(found) != 1 {
		return 0, fmt.Errorf("%s has the code of time.Now %d times", path, len(found))
	}
	return found[0], nil
}

// shiftsBy33 reports whether code has a shift of a 64-bit register by 33.
func shiftsBy33(code []byte) bool {
	for ; len(code) >= 4; code = code[1:] {
		if code[0] == 0x48 && code[1] == 0xc1 && code[3] == 33 {
			return true
		}
	}
	return false
}
