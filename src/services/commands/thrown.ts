// Inspects what the application has thrown, which may be any value of any realm. No function here
// throws, because an error at this place would stop every replica.

import { types } from 'node:util';
import { builtInOf } from '../../base/json-flaws.ts';

/** Characters of a message that are kept. */
export const messageLengthMax = 16_384;
const prototypesMax = 64;

/** Reads a property, even an inherited one or a getter; undefined if reading throws. */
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

/** Unlike `instanceof Error`, this accepts errors of another realm, such as a test in Jest. */
export function isError(value: unknown): value is Error {
  return errorClassOf(value) !== undefined;
}

/** The nearest built-in class of an error, such as `TypeError`; undefined for other values. */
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

/** Whether stack or memory ran out. That is not deterministic, so it must stop the replica. */
export function isExhaustion(error: unknown): boolean {
  return (
    errorClassOf(error) === 'RangeError' &&
    /^(?:Maximum call stack|Array buffer allocation)/.test(reasonOf(error))
  );
}
