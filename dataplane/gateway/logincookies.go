package gateway

import (
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
)

// cookieList are the cookies of a request, in order.
type cookieList [][2]string

func parseCookies(lines []string) cookieList {
	var out cookieList
	for name, value := range catalog.RawCookies(lines) {
		out = append(out, [2]string{name, value})
	}
	return out
}

func (l cookieList) get(name string) string {
	for _, c := range l {
		if c[0] == name {
			return c[1]
		}
	}
	return ""
}

// set replaces a cookie. An empty value removes it.
func (l *cookieList) set(name, value string) {
	out := (*l)[:0:0]
	for _, c := range *l {
		if c[0] != name {
			out = append(out, c)
		}
	}
	if value != "" {
		out = append(out, [2]string{name, value})
	}
	*l = out
}

// removeFlow removes the cookies of logins, which have an ID behind their name.
func (l *cookieList) removeFlow(name string) {
	out := (*l)[:0:0]
	for _, c := range *l {
		if c[0] != name && !isBelow(c[0], name) {
			out = append(out, c)
		}
	}
	*l = out
}

func (l cookieList) String() string {
	parts := make([]string, len(l))
	for i, c := range l {
		parts[i] = c[0] + "=" + c[1]
	}
	return strings.Join(parts, "; ")
}

// A value that a browser would drop is split. The cookie NAME then holds the number of pieces, a colon and the first piece, and
// NAME.2 and so on hold the rest. Other values stay whole, so that Envoy can read them.
const (
	maxCookieBytes = 4096 // of name and value, as in Chromium
	pieceBytes     = 3900 // leaves room for the attributes, which some browsers count
	// maxSessionBytes bounds the tokens of a session. Encrypted they take about half of maxHeaderBytes; a browser
	// that exceeds that limit could send no request at all, not even a logout.
	maxSessionBytes = 24 << 10
	maxPieces       = maxSessionBytes*4/3/pieceBytes + 1
)

func pieceName(name string, n int) string { return name + "." + strconv.Itoa(n) }

// splitCookie returns the cookies in which a browser keeps a value.
func splitCookie(name, value string) cookieList {
	if len(name)+len(value) <= maxCookieBytes {
		return cookieList{{name, value}}
	}
	var out cookieList
	for piece := range slices.Chunk([]byte(value), pieceBytes) {
		out = append(out, [2]string{pieceName(name, len(out)+1), string(piece)})
	}
	out[0] = [2]string{name, strconv.Itoa(len(out)) + ":" + out[0][1]}
	return out
}

// join undoes splitCookie. It removes the further pieces, also those of an earlier value, and returns their names.
func (l *cookieList) join(name string) (pieces []string) {
	isPiece := func(c [2]string) bool { return isBelow(c[0], name) }
	if !slices.ContainsFunc(*l, isPiece) {
		return nil
	}
	number, first, _ := strings.Cut(l.get(name), ":")
	count, _ := strconv.Atoi(number) // 0 for a whole value
	value := []string{first}
	for n := 2; n <= maxPieces; n++ {
		if piece := l.get(pieceName(name, n)); piece != "" {
			pieces = append(pieces, pieceName(name, n))
			if n <= count {
				value = append(value, piece)
			}
		}
	}
	*l = slices.DeleteFunc(*l, isPiece)
	if len(value) > 1 {
		l.set(name, strings.Join(value, ""))
	}
	return pieces
}

// isBelow reports whether a cookie's name is another name, a dot and a suffix.
func isBelow(cookie, name string) bool {
	rest, found := strings.CutPrefix(cookie, name)
	return found && strings.HasPrefix(rest, ".")
}
