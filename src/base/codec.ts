// Describes a binary format once for both directions, for values that are rare enough to be built
// from parts. Fields are written in the order of their description, without names: a format that is
// stored or sent must never be reordered.

import { ByteReader, ByteWriter, MalformedBytesError } from './bytes.ts';

export interface Codec<Value> {
  write(writer: ByteWriter, value: Value): void;
  /** @throws MalformedBytesError */
  read(reader: ByteReader): Value;
}

type Fields<Value> = { readonly [Name in keyof Value]-?: Codec<Value[Name]> };

export function encode<Value>(codec: Codec<Value>, value: Value): Uint8Array {
  const writer = new ByteWriter();
  codec.write(writer, value);
  return writer.finish();
}

const sharedBytes = 16_384;
let shared = new ByteWriter(sharedBytes);

/**
 * As `encode`, for frequent values that are soon dropped, where allocating a buffer would cost more
 * than the encoding. The result is a view of a shared buffer, and keeps that buffer alive. `codec`
 * must not call this function.
 */
export function encodeShared<Value>(codec: Pick<Codec<Value>, 'write'>, value: Value): Uint8Array {
  const start = shared.length;
  codec.write(shared, value);
  const encoded = shared.bytesSince(start);
  if (shared.length > 0.875 * sharedBytes) shared = new ByteWriter(sharedBytes);
  return encoded;
}

/** The result may hold views of `encoded`. @throws MalformedBytesError */
export function decode<Value>(codec: Codec<Value>, encoded: Uint8Array): Value {
  const reader = new ByteReader(encoded);
  const value = codec.read(reader);
  if (reader.at < reader.end) throw new MalformedBytesError('extra bytes after a value');
  return value;
}

/** 0 … 2^53 - 1, as a varint. */
export const whole: Codec<number> = {
  write: (writer, value) => writer.varint(value),
  read: (reader) => reader.varint(),
};

/** UTF-8, after its length. */
export const text: Codec<string> = {
  write: (writer, value) => writer.text(value),
  read: (reader) => reader.text(),
};

/** Bytes, after their length. */
export const block: Codec<Uint8Array> = {
  write: (writer, value) => writer.block(value),
  read: (reader) => reader.block(),
};

export const nothing: Codec<void> = { write: () => {}, read: () => {} };

/** One byte: the value's position among `values`. */
export function choice<const Value>(values: readonly Value[]): Codec<Value> {
  return {
    write: (writer, value) => writer.uint8(values.indexOf(value)),
    read: (reader) => reader.choice(values),
  };
}

export const flag: Codec<boolean> = choice([false, true]);

/** A flag, and the value if there is one. */
export function optional<Value>(codec: Codec<Value>): Codec<Value | undefined> {
  return {
    write(writer, value) {
      flag.write(writer, value !== undefined);
      if (value !== undefined) codec.write(writer, value);
    },
    read: (reader) => (flag.read(reader) ? codec.read(reader) : undefined),
  };
}

/** A count, and the values. */
export function list<Value>(codec: Codec<Value>, countMax: number): Codec<readonly Value[]> {
  return {
    write(writer, values) {
      writer.varint(values.length);
      for (const value of values) codec.write(writer, value);
    },
    read: (reader) => reader.list(Math.min(countMax, reader.remaining), () => codec.read(reader)),
  };
}

export function record<Value extends object>(fields: Fields<Value>): Codec<Value> {
  const names = Object.keys(fields) as (keyof Value)[];
  return {
    write(writer, value) {
      for (const name of names) fields[name].write(writer, value[name]);
    },
    read(reader) {
      const value = {} as Value;
      for (const name of names) value[name] = fields[name].read(reader);
      return value;
    },
  };
}

/**
 * A record to which later releases may add fields at the end. It begins with its length, so that a
 * reader skips the fields that it does not know. Those that the writer lacks get their `defaults`.
 */
export function extensible<Value extends object>(
  fields: Fields<Value>,
  defaults: Value,
): Codec<Value> {
  const names = Object.keys(fields) as (keyof Value)[];
  const known = record(fields);
  return {
    write: (writer, value) => writer.block(encode(known, value)),
    read(outer) {
      const reader = new ByteReader(outer.block());
      const value = { ...defaults };
      for (const name of names) if (reader.remaining > 0) value[name] = fields[name].read(reader);
      return value;
    },
  };
}

/** A tagged union: the position of the value's `kind` in one byte, and the fields of that kind. */
export function variant<Value extends { readonly kind: string }>(
  kinds: { readonly [One in Value as One['kind']]: Fields<Omit<One, 'kind'>> },
): Codec<Value> {
  const tag = choice(Object.keys(kinds));
  const codecs = new Map(
    Object.entries(kinds).map(([kind, fields]) => {
      const known: Codec<string> = { write: () => {}, read: () => kind };
      return [kind, record<object>({ kind: known, ...(fields as object) })];
    }),
  );
  const codecOf = (kind: string): Codec<Value> => codecs.get(kind) as Codec<Value>;
  return {
    write(writer, value) {
      tag.write(writer, value.kind);
      codecOf(value.kind).write(writer, value);
    },
    read: (reader) => codecOf(tag.read(reader)).read(reader),
  };
}

/** The version of the format in one byte, and the value. */
export function versioned<Value>(version: number, codec: Codec<Value>): Codec<Value> {
  return {
    write(writer, value) {
      writer.uint8(version);
      codec.write(writer, value);
    },
    read(reader) {
      const found = reader.uint8();
      if (found === version) return codec.read(reader);
      throw new MalformedBytesError(`a value of format ${found}; this version reads ${version}`);
    },
  };
}
