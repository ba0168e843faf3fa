// Tells a misspelt name from a name that means something else. Callers refuse a misspelling and
// tolerate any other name, so a false alarm breaks a working program. The shorter a name is, the
// fewer typos (the edit distance) therefore count as a misspelling.

/** The unit at the end of a known name. */
const knownUnit = /(?<=[a-z])(?:Ms|Bytes|Ticks)$/;
/** What people write in place of that unit, in lower case. */
const givenUnit = /^(?:in)?(?:m?s|m?secs?|(?:milli)?seconds|millis|minutes|bytes|[kmg]i?b|ticks)$/;

/**
 * The known name that `name` was meant to be: equal apart from case, `_` and `-`, without its unit
 * or with another one, or with a slip of the finger (one from 5 letters, two from 10).
 *
 * @returns undefined if `name` is known itself, or resembles no known name
 */
export function misspeltName(name: string, known: readonly string[]): string | undefined {
  if (known.includes(name)) return undefined;
  const typedName = normalized(name);
  let nearest: { readonly name: string; readonly editDistance: number } | undefined;
  for (const candidate of known) {
    const editDistance = typoDistance(candidate, typedName);
    if (editDistance < (nearest?.editDistance ?? Number.POSITIVE_INFINITY))
      nearest = { name: candidate, editDistance };
  }
  return nearest?.name;
}

function normalized(name: string): string {
  return name.toLowerCase().replace(/[-_ ]/g, '');
}

/**
 * The edit distance, or Infinity if `given` is too different to be a typo. A wrong or missing unit
 * counts 0.5, so that a candidate with the same unit is preferred.
 */
function typoDistance(candidate: string, typedName: string): number {
  const whole = normalized(candidate);
  const stem = normalized(candidate.replace(knownUnit, ''));
  if (stem === whole || typedName === whole) return boundedEditDistance(whole, typedName);
  if (typedName.startsWith(stem) && givenUnit.test(typedName.slice(stem.length))) return 0.5;
  return Math.min(
    boundedEditDistance(whole, typedName),
    0.5 + boundedEditDistance(stem, typedName),
  );
}

function boundedEditDistance(word: string, typedName: string): number {
  const slipsMax = Math.min(2, Math.floor(word.length / 5));
  for (let slips = 0; slips <= slipsMax; slips++)
    if (isWithinEdits(word, typedName, slips)) return slips;
  return Number.POSITIVE_INFINITY;
}

/**
 * A slip adds, drops or replaces a letter, or swaps two neighbours. The recursion is `slips` deep.
 */
function isWithinEdits(word: string, typedName: string, slips: number): boolean {
  if (word === typedName) return true;
  if (slips === 0 || Math.abs(word.length - typedName.length) > slips) return false;
  let at = 0;
  while (word[at] === typedName[at]) at++;
  const restIsWithin = (inWord: number, inGiven: number): boolean =>
    isWithinEdits(word.slice(at + inWord), typedName.slice(at + inGiven), slips - 1);
  const isSwap = word[at] === typedName[at + 1] && word[at + 1] === typedName[at];
  return (
    restIsWithin(1, 1) || restIsWithin(1, 0) || restIsWithin(0, 1) || (isSwap && restIsWithin(2, 2))
  );
}
