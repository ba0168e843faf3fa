// Finds the numbers in a JSON text that JavaScript would read as other numbers. Programs in other
// languages write ids of 64 bits as numbers, and `JSON.parse` rounds them silently.

const shownLengthMax = 40;

/**
 * An error message for the first number of a valid JSON text that would lose precision when parsed;
 * undefined if there is none. Fractions are accepted, because every language rounds them. So is a
 * number of up to 17 digits with a point or an exponent, because that is how other languages print
 * a float.
 */
export function precisionLossIn(json: string): string | undefined {
  // Any number of up to 15 digits survives.
  if (!/\d[\d.]{15}/.test(json)) return undefined;
  for (const [token] of json.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g)) {
    const value = Number(token);
    if (token.startsWith('"') || Math.abs(value) <= Number.MAX_SAFE_INTEGER) continue;
    const digits = significantDigits(token);
    const isFloat = /[.e]/i.test(token) && digits.length <= 17;
    if (isFloat || digits === significantDigits(String(value))) continue;
    const shown = token.length > shownLengthMax ? `${token.slice(0, shownLengthMax)}…` : token;
    return `the number ${shown} would become ${value}; send numbers beyond 2^53 as strings`;
  }
  return undefined;
}

function significantDigits(number: string): string {
  const digits = number.replace(/e.*|[-.]/gi, '');
  let end = digits.length;
  while (digits[end - 1] === '0') end--;
  return digits.slice(0, end).replace(/^0+/, '');
}
