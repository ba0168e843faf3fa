// Looks at what the application has thrown, which may be any value of any realm. Nothing here throws: an error at this
// place would stop every replica.

import { types } from 'node:util';
import { builtInOf } from '../data/json-codec.ts';

/** Characters of a message that are kept. */
export const messageLengthMax = 16_384;
const prototypesMax = 64;

/** A property, also an inherited one or that of a getter; undefined if reading it throws. */
export function propertyOf(thrown: unknown, name: string): unknown {
  try {
    return (thrown as Record<string, unknown> | undefined)?.[name];
  } catch {
    // A getter or a proxy of the application has thrown, and the first error is the one to report.
    return undefined;
  }
}

/** The message of whatever was thrown, cut to `messageLengthMax`. */
export function reasonOf(thrown: unknown): string {
  const message = propertyOf(thrown, 'message') ?? thrown;
  if (typeof message !== 'string') return 'an error without a message';
  return message.length > messageLengthMax ? `${message.slice(0, messageLengthMax - 1)}…` : message;
}

/** Unlike `instanceof Error`, it holds for the errors of another realm. Jest runs tests in one. */
export function isError(value: unknown): value is Error {
  return errorClassOf(value) !== undefined;
}

/** The nearest of the language's own classes that an error inherits from, such as `TypeError`; undefined for other values. */
export function errorClassOf(value: unknown): string | undefined {
  try {
    let object = value;
    for (let count = 0; count < prototypesMax; count++) {
      if (typeof object !== 'object' || object === null || types.isProxy(object)) break;
      object = Object.getPrototypeOf(object);
      const name = builtInOf(object);
      if (name !== undefined) return name.endsWith('Error') ? name : undefined;
    }
  } catch {
    // A prototype has a getter for `constructor` that throws, which no class of errors has.
  }
  return undefined;
}
