// A 64-bit hash of primitives. It depends only on what a program can see of them, so it is the same
// in every version of Node.js. It detects accidents, not attacks. Replicas of different releases
// compare these hashes, so the function must never change.

const float = new DataView(new ArrayBuffer(8));

/** The word that precedes a value, so that no two sequences of values give the same words. */
export const tags = {
  text: 1,
  integer: 2,
  float: 3,
  named: 4,
  object: 5,
  cycle: 6,
} as const;

/** The characters of a long text that are hashed or written in one step. Must be even. */
export const sliceLength = 32_768;

export class Hash {
  low = 1;
  high = 2;

  /** Starts a new hash, or continues from the two halves of an earlier one. */
  reset(low = 1, high = 2): this {
    this.low = low;
    this.high = high;
    return this;
  }

  addWord(word: number): void {
    const low = lowAfter(this.low, word);
    this.high = highAfter(this.high, low);
    this.low = low;
  }

  /** Adds any primitive but a symbol. */
  addPrimitive(value: unknown): void {
    if (typeof value === 'string') {
      this.textLength(value.length);
      this.addCharacters(value, 0, value.length);
    } else if (typeof value === 'number' && Object.is(value | 0, value)) {
      this.addWord(tags.integer);
      this.addWord(value);
    } else if (typeof value === 'number' && !Number.isNaN(value)) {
      float.setFloat64(0, value);
      this.addWord(tags.float);
      this.addWord(float.getInt32(0));
      this.addWord(float.getInt32(4));
    } else {
      this.addWord(tags.named);
      this.addPrimitive(String(value));
    }
  }

  /** Begins a string, whose characters follow. */
  textLength(length: number): void {
    this.addWord((length << 3) | tags.text);
  }

  /** Adds a part of a string. Every part but the last must have an even length. */
  addCharacters(text: string, from: number, end: number): void {
    let { low, high } = this;
    for (let at = from; at < end; at += 2) {
      const second = at + 1 < end ? text.charCodeAt(at + 1) : 0;
      low = lowAfter(low, text.charCodeAt(at) | (second << 16));
      high = highAfter(high, low);
    }
    this.low = low;
    this.high = high;
  }

  /** 16 hexadecimal digits. */
  toString(): string {
    const digits = (word: number): string => (word >>> 0).toString(16).padStart(8, '0');
    return digits(this.high) + digits(this.low);
  }
}

/** This step is reversible, so two sequences that differ in one word never collide. */
function lowAfter(low: number, word: number): number {
  const product = Math.imul(low ^ word, 0x9e3779b1);
  return product ^ (product >>> 15);
}

/** Mixes in every low half, and so remembers a difference that the low half loses by chance. */
function highAfter(high: number, low: number): number {
  const product = Math.imul((high + low) | 0, 0x85ebca6b);
  return product ^ (product >>> 13);
}
