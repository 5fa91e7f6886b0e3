package lua

import (
	"errors"
	"fmt"
	"math"
	"math/bits"
)

var mathLibrary = Freeze(Library(map[string]Value{
	"pi": math.Pi, "huge": math.Inf(1),
	"abs": unary(math.Abs, 0), "ceil": unary(math.Ceil, 0), "floor": unary(math.Floor, 0), "sqrt": unary(math.Sqrt, 0),
	"sin": unary(math.Sin, 5), "cos": unary(math.Cos, 5), "tan": unary(math.Tan, 5),
	"asin": unary(math.Asin, 5), "acos": unary(math.Acos, 5), "atan": unary(math.Atan, 5),
	"sinh": unary(math.Sinh, 5), "cosh": unary(math.Cosh, 5), "tanh": unary(math.Tanh, 5),
	"exp": unary(math.Exp, 5), "log10": unary(log10, 20), "log": mathLog,
	"deg":   unary(func(x float64) float64 { return x * (180 / math.Pi) }, 0),
	"rad":   unary(func(x float64) float64 { return x * (math.Pi / 180) }, 0),
	"atan2": binary(math.Atan2), "pow": binary(power), "fmod": mathFmod,
	"min": extreme(func(best, x float64) bool { return best < x }),
	"max": extreme(func(best, x float64) bool { return best > x }),
	"modf": func(s *State, args []Value) []Value {
		whole, fraction := math.Modf(s.CheckNumber(args, 0))
		if math.IsInf(whole, 0) {
			fraction = math.Copysign(0, whole)
		}
		return s.Return(number(whole), fraction)
	},
	"frexp": func(s *State, args []Value) []Value {
		fraction, e := math.Frexp(s.CheckNumber(args, 0))
		return s.Return(fraction, number(e))
	},
	"ldexp": func(s *State, args []Value) []Value {
		return s.Return(math.Ldexp(s.CheckNumber(args, 0), s.CheckInt(args, 1)))
	},
	"random":     mathRandom,
	"randomseed": func(*State, []Value) []Value { return nil },
}))

func unary(f func(float64) float64, steps int) Native {
	return func(s *State, args []Value) []Value {
		s.Step(steps)
		return s.Return(number(f(s.CheckNumber(args, 0))))
	}
}

func binary(f func(x, y float64) float64) Native {
	return func(s *State, args []Value) []Value {
		s.Step(formatSteps)
		return s.Return(number(f(s.CheckNumber(args, 0), s.CheckNumber(args, 1))))
	}
}

func extreme(keep func(best, x float64) bool) Native {
	return func(s *State, args []Value) []Value {
		best := s.CheckNumber(args, 0)
		for i := 1; i < len(args); i++ {
			if x := s.CheckNumber(args, i); !keep(best, x) {
				best = x
			}
		}
		return s.Return(number(best))
	}
}

// log10 is exact for powers of ten, as C's is and math.Log10 is not. Scripts count digits with it.
func log10(x float64) float64 {
	y := math.Log10(x)
	if whole := math.Round(y); power(10, whole) == x {
		return whole
	}
	return y
}

func mathLog(s *State, args []Value) []Value {
	s.Step(5)
	x := s.CheckNumber(args, 0)
	if len(args) < 2 {
		return s.Return(math.Log(x))
	}
	return s.Return(math.Log2(x) * (1 / math.Log2(s.CheckNumber(args, 1))))
}

func mathFmod(s *State, args []Value) []Value {
	x, y := s.CheckNumber(args, 0), s.CheckNumber(args, 1)
	s.Step(max(0, exponent(x)-exponent(y))) // math.Mod subtracts once for each bit
	return s.Return(number(math.Mod(x, y)))
}

func mathRandom(s *State, args []Value) []Value {
	if s.Random == nil {
		s.Abort(errors.New("math.random is not available here"))
	}
	if len(args) == 0 {
		return s.Return(s.Random())
	}
	low, high := 1.0, s.CheckNumber(args, 0)
	if len(args) > 1 {
		low, high = high, s.CheckNumber(args, 1)
	}
	return s.Return(number(math.Floor(s.Random()*(high-low+1)) + low))
}

var bitLibrary = Freeze(Library(map[string]Value{
	"tobit": bitUnary(func(x uint32) uint32 { return x }),
	"bnot":  bitUnary(func(x uint32) uint32 { return ^x }),
	"bswap": bitUnary(bits.ReverseBytes32),
	"band":  bitFold(func(x, y uint32) uint32 { return x & y }),
	"bor":   bitFold(func(x, y uint32) uint32 { return x | y }),
	"bxor":  bitFold(func(x, y uint32) uint32 { return x ^ y }),

	"lshift":  bitShift(func(x uint32, n int) uint32 { return x << n }),
	"rshift":  bitShift(func(x uint32, n int) uint32 { return x >> n }),
	"arshift": bitShift(func(x uint32, n int) uint32 { return uint32(int32(x) >> n) }),
	"rol":     bitShift(bits.RotateLeft32),
	"ror":     bitShift(func(x uint32, n int) uint32 { return bits.RotateLeft32(x, -n) }),
	"tohex":   bitTohex,
}))

// checkBits rounds as LuaJIT does: the addition leaves the integer in the low bits of the mantissa.
func (s *State) checkBits(args []Value, i int) uint32 {
	f := s.CheckNumber(args, i)
	if math.IsNaN(f) { // Go's NaN has a low bit set
		return 0
	}
	return uint32(math.Float64bits(f + (1<<52 + 1<<51)))
}

func bitUnary(f func(uint32) uint32) Native {
	return func(s *State, args []Value) []Value { return s.Return(number(int32(f(s.checkBits(args, 0))))) }
}

func bitFold(f func(x, y uint32) uint32) Native {
	return func(s *State, args []Value) []Value {
		x := s.checkBits(args, 0)
		for i := 1; i < len(args); i++ {
			x = f(x, s.checkBits(args, i))
		}
		return s.Return(number(int32(x)))
	}
}

func bitShift(f func(x uint32, n int) uint32) Native {
	return func(s *State, args []Value) []Value {
		return s.Return(number(int32(f(s.checkBits(args, 0), int(s.checkBits(args, 1)&31)))))
	}
}

func bitTohex(s *State, args []Value) []Value {
	x, digits, format := s.checkBits(args, 0), 8, "%0254x"
	if len(args) > 1 {
		digits = int(int32(s.checkBits(args, 1)))
	}
	if digits < 0 {
		digits, format = -digits, "%0254X"
	}
	s.Step(2 * formatSteps)
	digits = min(digits, 254)
	s.allocString(digits)
	return s.Return(string(fmt.Appendf(nil, format, x)[254-digits:]))
}
