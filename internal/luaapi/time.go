package luaapi

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/lua"
)

const (
	httpTime   = "Mon, 02 Jan 2006 15:04:05 GMT"
	cookieTime = "Mon, 02-Jan-06 15:04:05 GMT"
)

// dateLayouts has the conversions of strftime that package time has a layout for.
var dateLayouts = map[byte]string{
	'a': "Mon", 'A': "Monday", 'b': "Jan", 'B': "January", 'c': time.ANSIC, 'd': "02", 'D': "01/02/06", 'e': "_2", 'F': time.DateOnly,
	'H': "15", 'I': "03", 'j': "002", 'm': "01", 'M': "04", 'p': "PM", 'R': "15:04", 'S': "05", 'T': time.TimeOnly, 'x': "01/02/06",
	'X': time.TimeOnly, 'y': "06", 'Y': "2006", 'z': "-0700", 'Z': "MST", 'n': "\n", 't': "\t", '%': "%",
}

func unixTime(seconds float64) time.Time {
	return time.Unix(int64(max(min(seconds, 1e15), -1e15)), 0).UTC()
}

func (r *Request) seconds() float64 { return float64(r.now().UnixMilli()) / 1000 }

func ngxNow(r *Request, _ values) values { return values{r.seconds()} }

func ngxTime(r *Request, _ values) values { return values{float64(r.now().Unix())} }

func (r *Request) formatTime(t time.Time, layout string) string {
	r.s.Step(8)
	r.s.Alloc(48)
	return t.Format(layout)
}

func currentTime(layout string) native {
	return func(r *Request, _ values) values { return values{r.formatTime(r.now(), layout)} }
}

func givenTime(layout string) native {
	return func(r *Request, args values) values {
		t := unixTime(r.s.CheckNumber(args, 0))
		if layout == cookieTime && t.Year() > 2037 {
			return values{r.formatTime(t, strings.Replace(layout, "-06", "-2006", 1))}
		}
		return values{r.formatTime(t, layout)}
	}
}

func parseHTTPTime(r *Request, args values) values {
	for _, layout := range []string{httpTime, time.RFC850, time.ANSIC} {
		r.s.Step(16)
		if t, err := time.Parse(layout, r.text(args, 0)); err == nil {
			return values{float64(t.Unix())}
		}
	}
	return values{nil}
}

func osTime(r *Request, args values) values {
	if lua.Arg(args, 0) == nil {
		return ngxTime(r, nil)
	}
	t := r.s.CheckTable(args, 0)
	field := func(name string, fallback int) int {
		if t.Get(name) == nil && fallback < 0 {
			r.s.Raise("field '%s' missing in date table", name)
		}
		return r.s.OptInt(values{t.Get(name)}, 0, fallback)
	}
	r.s.Step(16)
	date := time.Date(field("year", -1), time.Month(field("month", -1)), field("day", -1), field("hour", 12), field("min", 0), field("sec", 0), 0, time.UTC)
	return values{float64(date.Unix())}
}

func osDate(r *Request, args values) values {
	format, t := strings.TrimPrefix(r.s.OptString(args, 0, "%c"), "!"), r.now()
	if lua.Arg(args, 1) != nil {
		t = unixTime(r.s.CheckNumber(args, 1))
	}
	if format == "*t" {
		return values{r.table(
			"year", float64(t.Year()), "month", float64(t.Month()), "day", float64(t.Day()), "hour", float64(t.Hour()), "min", float64(t.Minute()),
			"sec", float64(t.Second()), "wday", float64(t.Weekday()+1), "yday", float64(t.YearDay()), "isdst", false,
		)}
	}
	var out []byte
	for {
		before, after, _ := strings.Cut(format, "%")
		out = r.appendText(out, before)
		if after == "" {
			return values{string(out)}
		}
		var text string
		switch layout, found := dateLayouts[after[0]]; {
		case found:
			text = r.formatTime(t, layout)
		case after[0] == 's':
			text = strconv.FormatInt(t.Unix(), 10)
		case after[0] == 'w':
			text = strconv.Itoa(int(t.Weekday()))
		case after[0] == 'u':
			text = strconv.Itoa((int(t.Weekday())+6)%7 + 1)
		default:
			r.unsupported(fmt.Sprintf("%%%c in os.date", after[0]))
		}
		out, format = r.appendText(out, text), after[1:]
	}
}
