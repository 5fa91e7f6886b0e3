package plugin

import (
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
)

// AddressPattern is a regex of the addresses in a range, as data planes write them.
func AddressPattern(p netip.Prefix) string {
	if p.IsSingleIP() {
		return regexp.QuoteMeta(p.Addr().String())
	}
	if p.Addr().Is4() {
		return octets(p)
	}
	b := p.Addr().As16()
	g := addressGroups{fixed: p.Bits()}
	for i := range g.value {
		g.value[i] = uint16(b[2*i])<<8 | uint16(b[2*i+1])
	}
	return g.from(0)
}

// octets is a regex of a range of IPv4 addresses.
func octets(p netip.Prefix) string {
	b := p.Addr().As4()
	var parts []string
	for i, octet := range b {
		switch free := 8*(i+1) - p.Bits(); {
		case free <= 0:
			parts = append(parts, strconv.Itoa(int(octet)))
		case free < 8:
			values := make([]string, 1<<free)
			for j := range values {
				values[j] = strconv.Itoa(int(octet) + j)
			}
			parts = append(parts, "(?:"+strings.Join(values, "|")+")")
		default:
			parts = append(parts, "[0-9]+")
		}
	}
	return strings.Join(parts, `\.`)
}

// addressGroups are the eight groups of a range of IPv6 addresses, of which the first bits are
// fixed.
type addressGroups struct {
	value [8]uint16
	fixed int
}

const anyGroup = "[0-9a-f]+"

// group is a regex of one group, written without leading zeros.
func (g addressGroups) group(i int) string {
	free := min(max(16*(i+1)-g.fixed, 0), 16)
	digits, rest := free/4, free%4
	high := g.value[i] >> free
	if high != 0 || free == 0 { // all numbers have the same length
		text := strconv.FormatUint(uint64(g.value[i]>>(4*digits)), 16)
		if rest > 0 {
			last := g.value[i] >> (4 * digits) & 15
			text = fmt.Sprintf("%s[%s]", text[:len(text)-1], "0123456789abcdef"[last:last+1<<rest])
		}
		return text + strings.Repeat("[0-9a-f]", digits)
	}
	if free == 16 {
		return anyGroup
	}
	short := fmt.Sprintf("[0-9a-f]{1,%d}", max(digits, 1))
	if rest == 0 {
		return short
	}
	// One digit more, as long as it is small enough.
	long := fmt.Sprintf("[%s]%s", "0123456789abcdef"[:1<<rest], strings.Repeat("[0-9a-f]", digits))
	if digits == 0 {
		return long
	}
	return "(?:" + short + "|" + long + ")"
}

// zero reports whether a group can be 0.
func (g addressGroups) zero(i int) bool { return g.value[i] == 0 }

// from is a regex of the groups from i on, where no zeros have been left out yet.
func (g addressGroups) from(i int) string {
	bound := (g.fixed + 15) / 16 // the first group of which nothing is fixed
	if i >= bound {
		return "[0-9a-f:]*"
	}
	next := g.group(i)
	if i < 7 {
		next += ":" + g.from(i+1)
	}
	if !g.zero(i) {
		return next
	}
	return "(?:" + next + "|" + g.without(i, bound) + ")"
}

// without is a regex of the groups from i on, of which the first ones are zeros that are
// left out: `::` at the beginning, and else the second colon of it.
func (g addressGroups) without(i, bound int) string {
	colons := ":"
	if i == 0 {
		colons = "::"
	}
	var ways []string
	for end := i + 1; end <= bound && g.zero(end-1); end++ {
		if end == bound { // and perhaps zeros behind it, so that fewer groups follow
			if free := 8 - bound; free > 0 {
				ways = append(ways, fmt.Sprintf("(?:%s(?::%[1]s){0,%d})?", anyGroup, free-1))
			} else {
				ways = append(ways, "")
			}
			break
		}
		if g.value[end] == 0 && g.group(end) == "0" {
			continue // the run goes on
		}
		rest := make([]string, 0, 8)
		for j := end; j < 8; j++ {
			rest = append(rest, g.group(j))
		}
		ways = append(ways, strings.Join(rest, ":"))
	}
	return colons + "(?:" + strings.Join(ways, "|") + ")"
}
