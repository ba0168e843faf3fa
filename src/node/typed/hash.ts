// A hash of 64 bits over primitives. It sees only what a program can see of them, so it is the same in every version of
// Node.js. It finds accidents, not attacks. Replicas of different releases compare it: it must never change.

const float = new DataView(new ArrayBuffer(8));

/** What precedes a value, so that no two sequences of values give the same words. */
export const tags = {
  text: 1,
  integer: 2,
  float: 3,
  named: 4,
  object: 5,
  cycle: 6,
} as const;

/** The characters of a long text that are hashed, or written, in one step. It is even. */
export const sliceLength = 32_768;

export class Hash {
  low = 1;
  high = 2;

  /** Begins anew, or goes on from an earlier state. */
  reset(low = 1, high = 2): this {
    this.low = low;
    this.high = high;
    return this;
  }

  /** Each line can be undone, so two sequences that differ in one word never collide. */
  word(word: number): void {
    let low = Math.imul(this.low ^ word, 0x9e3779b1);
    low ^= low >>> 15;
    const high = Math.imul((this.high + low) | 0, 0x85ebca6b);
    this.high = high ^ (high >>> 13);
    this.low = (low + this.high) | 0;
  }

  /** Any primitive but a symbol. */
  primitive(value: unknown): void {
    if (typeof value === 'string') {
      this.textLength(value.length);
      this.characters(value, 0, value.length);
    } else if (typeof value === 'number' && Object.is(value | 0, value)) {
      this.word(tags.integer);
      this.word(value);
    } else if (typeof value === 'number' && !Number.isNaN(value)) {
      float.setFloat64(0, value);
      this.word(tags.float);
      this.word(float.getInt32(0));
      this.word(float.getInt32(4));
    } else {
      this.word(tags.named);
      this.primitive(String(value));
    }
  }

  /** Begins a text, whose characters follow. */
  textLength(length: number): void {
    this.word(tags.text);
    this.word(length);
  }

  /** A text may be given in parts of even length. */
  characters(text: string, from: number, end: number): void {
    let at = from;
    for (; at + 1 < end; at += 2) this.word(text.charCodeAt(at) | (text.charCodeAt(at + 1) << 16));
    if (at < end) this.word(text.charCodeAt(at));
  }

  /** 16 hexadecimal digits. */
  toString(): string {
    const digits = (word: number): string => (word >>> 0).toString(16).padStart(8, '0');
    return digits(this.high) + digits(this.low);
  }
}
