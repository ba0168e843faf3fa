// Remembers the configurations that a linearizability search has visited. A configuration is the
// set of placed operations and the resulting state, and a second visit leads nowhere new. If two
// configurations differ only in optional operations (which the order may leave out), the one that
// has used fewer can do all that the other can, so the other counts as visited.
//
// The memo is a hash table in two arrays of integers, with chains of records that are compared in
// full.

/**
 * The position of a search. In `required`, all bits before `firstWord` are 1, and all bits after
 * `lastWord` are 0.
 */
export interface Configuration {
  /** The hash of `required`. */
  hash: number;
  /** Number of the state. */
  state: number;
  /** One bit for each required operation, set if it is placed. */
  readonly required: Uint32Array;
  /** The word of the first required operation that is not placed. */
  firstWord: number;
  /** The word of the last required operation that is placed. */
  lastWord: number;
  /** One bit for each optional operation, set if it is placed. */
  readonly optional: Uint32Array;
}

export interface Memo {
  /** Offset of the first record of each chain; 0: none. Its length is a power of two. */
  heads: Int32Array;
  /** Records of `recordWords` integers and the words of both sets. */
  records: Int32Array;
  /** The used length of `records`. Position 0 holds no record. */
  usedWords: number;
  count: number;
  /** Records that were looked at, as a measure of work. */
  comparedCount: number;
}

/** Next record, hash, state, firstWord, number of required words, number of optional words. */
const recordWords = 6;
const headsAtFirst = 64;
const wordsAtFirst = 1_024;

export function openMemo(): Memo {
  return {
    heads: new Int32Array(headsAtFirst),
    records: new Int32Array(wordsAtFirst),
    usedWords: 1,
    count: 0,
    comparedCount: 0,
  };
}

/** Bytes that are in use. */
export function memoBytes({ heads, usedWords }: Memo): number {
  return heads.byteLength + usedWords * Int32Array.BYTES_PER_ELEMENT;
}

/** Remembers `configuration`. @returns false if a remembered configuration already covers it */
export function tryRemember(memo: Memo, configuration: Configuration): boolean {
  const hash = mix(configuration.hash ^ Math.imul(configuration.state, 0x9e37_79b1));
  const { records } = memo;
  const head = memo.heads[hash & (memo.heads.length - 1)] as number;
  for (let at = head; at !== 0; at = records[at] as number) {
    memo.comparedCount += 1;
    if (records[at + 1] === hash && covers(records, at, configuration)) return false;
  }
  addRecord(memo, hash, configuration);
  return true;
}

/** Whether the record at `at` equals `configuration`, except for fewer optional operations. */
function covers(records: Int32Array, at: number, configuration: Configuration): boolean {
  const { state, required, firstWord, lastWord, optional } = configuration;
  if (records[at + 2] !== state || records[at + 3] !== firstWord) return false;
  const requiredWords = records[at + 4] as number;
  if (requiredWords !== requiredWordsOf(configuration)) return false;
  let word = at + recordWords;
  for (let i = firstWord; i <= lastWord; i++) {
    if (records[word++] !== ((required[i] as number) | 0)) return false;
  }
  const optionalWords = records[at + 5] as number;
  for (let i = 0; i < optionalWords; i++) {
    if (((records[word++] as number) & ~(optional[i] as number)) !== 0) return false;
  }
  return true;
}

function addRecord(memo: Memo, hash: number, configuration: Configuration): void {
  const { state, required, firstWord, lastWord, optional } = configuration;
  const requiredWords = requiredWordsOf(configuration);
  let optionalWords = optional.length;
  while (optionalWords > 0 && optional[optionalWords - 1] === 0) optionalWords -= 1;
  const at = memo.usedWords;
  memo.usedWords = at + recordWords + requiredWords + optionalWords;
  if (memo.usedWords > memo.records.length) growRecords(memo);
  const { records } = memo;
  records[at + 1] = hash;
  records[at + 2] = state;
  records[at + 3] = firstWord;
  records[at + 4] = requiredWords;
  records[at + 5] = optionalWords;
  let word = at + recordWords;
  for (let i = firstWord; i <= lastWord; i++) records[word++] = required[i] as number;
  for (let i = 0; i < optionalWords; i++) records[word++] = optional[i] as number;
  memo.count += 1;
  if (memo.count > memo.heads.length) growHeads(memo, at);
  putInChain(memo, at);
}

function requiredWordsOf({ firstWord, lastWord }: Configuration): number {
  return Math.max(0, lastWord - firstWord + 1);
}

function putInChain({ heads, records }: Memo, at: number): void {
  const chain = (records[at + 1] as number) & (heads.length - 1);
  records[at] = heads[chain] as number;
  heads[chain] = at;
}

function growRecords(memo: Memo): void {
  const grown = new Int32Array(Math.max(memo.usedWords, Math.ceil(memo.records.length * 1.5)));
  grown.set(memo.records);
  memo.records = grown;
}

/** Doubles the chains and puts the records before `end` into them. */
function growHeads(memo: Memo, end: number): void {
  memo.heads = new Int32Array(memo.heads.length * 2);
  const { records } = memo;
  for (let at = 1; at < end;) {
    putInChain(memo, at);
    at += recordWords + (records[at + 4] as number) + (records[at + 5] as number);
  }
}

/** Spreads an integer over 32 bits, without collisions. */
export function mix(value: number): number {
  let z = value | 0;
  z = Math.imul(z ^ (z >>> 16), 0x21f0_aaad);
  z = Math.imul(z ^ (z >>> 15), 0x735a_2d97);
  return z ^ (z >>> 15);
}
