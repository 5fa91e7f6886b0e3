package luaapi

import "testing"

func TestUUID_ModuleCanBeCalled(t *testing.T) {
	if got, err := runWithLibraries(t, newHost("GET /"), `show(uuid.is_valid(uuid()), uuid() == uuid())`); got != "true false" || err != nil {
		t.Errorf("got %s (%v)", got, err)
	}
}
