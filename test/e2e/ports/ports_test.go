package ports

import "testing"

func TestFree(t *testing.T) {
	seen := map[int]bool{}
	for range 200 {
		p, err := Free()
		if err != nil {
			t.Fatal(err)
		}
		if seen[p] || !free(p) {
			t.Errorf("port %d was handed out before, or is taken", p)
		}
		seen[p] = true
	}
}

func TestOffset(t *testing.T) {
	want := []int{7443, 7943, 9080, 9443}
	offset, err := Offset(want...)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range want {
		if !free(p + offset) {
			t.Errorf("port %d is taken", p+offset)
		}
		if reserve([]int{p}, offset) {
			t.Errorf("port %d can be reserved twice", p+offset)
		}
	}
}

func TestRelease(t *testing.T) {
	p, err := Free()
	if err != nil {
		t.Fatal(err)
	}
	Release(p)
	if !reserve([]int{p}, 0) {
		t.Errorf("port %d is still reserved", p)
	}
}
