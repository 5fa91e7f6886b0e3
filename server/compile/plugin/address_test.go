package plugin

import (
	"net/netip"
	"regexp"
	"testing"

	"pgregory.net/rapid"
)

// A range as a regex takes the same addresses as the range itself.
func TestAddressRegex_MatchesItsRange(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		octet := rapid.SampledFrom([]byte{0, 0, 0, 1, 0x20, 0x7f, 0x80, 0xff})
		addr := func(label string) netip.Addr {
			if rapid.Bool().Draw(t, "v4") {
				var b [4]byte
				copy(b[:], rapid.SliceOfN(octet, 4, 4).Draw(t, label))
				return netip.AddrFrom4(b)
			}
			var b [16]byte
			copy(b[:], rapid.SliceOfN(octet, 16, 16).Draw(t, label))
			return netip.AddrFrom16(b)
		}
		base := addr("range")
		p := netip.PrefixFrom(base, rapid.IntRange(0, base.BitLen()).Draw(t, "bits")).Masked()
		re := regexp.MustCompile("^(?:" + AddressPattern(p) + ")$")
		near := base.AsSlice()
		bit := rapid.IntRange(0, base.BitLen()-1).Draw(t, "bit")
		near[bit/8] ^= 0x80 >> (bit % 8)
		neighbour, _ := netip.AddrFromSlice(near)
		for _, a := range []netip.Addr{base, neighbour, addr("other")} {
			if a.Is4In6() {
				continue
			}
			if re.MatchString(a.String()) != p.Contains(a) {
				t.Fatalf("%s in %s: %v, as text by %s: %v", a, p, p.Contains(a), re, !p.Contains(a))
			}
		}
	})
}

func TestAddressRegex_IsReadable(t *testing.T) {
	for text, want := range map[string]string{
		"10.0.0.0/8":     `10\.[0-9]+\.[0-9]+\.[0-9]+`,
		"192.0.2.7/32":   `192\.0\.2\.7`,
		"192.0.2.128/30": `192\.0\.2\.(?:128|129|130|131)`,
		"2001:db8::/32":  `2001:db8:[0-9a-f:]*`,
		"fe80::/10":      `fe[89ab][0-9a-f]:[0-9a-f:]*`,
		"0.0.0.0/0":      `[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+`,
		"::/0":           `[0-9a-f:]*`,
		"::1/128":        `::1`,
	} {
		if got := AddressPattern(netip.MustParsePrefix(text)); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}
