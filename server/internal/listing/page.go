package listing

import (
	"encoding/base64"
	"errors"
	"sort"
	"strings"
)

// ErrToken is returned for a page token that [Page] did not make.
var ErrToken = errors.New("did not come from a previous page")

// tokenMark starts the text of every token.
const tokenMark = ">"

// Page returns at most size items after those of an earlier page, and the token of the next page if there
// is one. A size of 0 is no limit. The items must be in ascending order of their distinct keys. A token
// holds a key, so items that come and go do not shift the others.
func Page[T any](items []T, key func(T) string, size uint32, token string) (page []T, next string, err error) {
	if token != "" {
		text, err := base64.RawURLEncoding.DecodeString(token)
		after, marked := strings.CutPrefix(string(text), tokenMark)
		if err != nil || !marked {
			return nil, "", ErrToken
		}
		items = items[sort.Search(len(items), func(i int) bool { return key(items[i]) > after }):]
	}
	if size == 0 || uint64(len(items)) <= uint64(size) {
		return items, "", nil
	}
	return items[:size], base64.RawURLEncoding.EncodeToString([]byte(tokenMark + key(items[size-1]))), nil
}
