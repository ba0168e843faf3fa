// Serializes an error for a run's history, as a `Problem`, and rebuilds an error from that. The
// workflow's function gets the rebuilt error, both when it first runs and when it is replayed.

import { type ErrorCode, KommanderError } from '../index.ts';

/** The bounds of what is kept. Lengths are in characters. */
export const problemLimits = {
  messageLengthMax: 1_024,
  /** The length of the chain of an error and its causes, counting the error itself. */
  causesMax: 4,
  fieldsMax: 16,
  /** Of a name, a code, and the name of a field. */
  nameLengthMax: 100,
  fieldLengthMax: 256,
} as const;

/** A property of an error that is kept. Objects are not: they often hold requests and secrets. */
export type Field = string | number | boolean | null;

/** What is kept of an error's cause. It is short, because a problem must fit into a message. */
export interface Cause {
  readonly name: string;
  readonly message: string;
  readonly code?: string | number | undefined;
}

/** What is kept of an error. */
export interface Problem {
  readonly name: string;
  readonly message: string;
  readonly code?: string | undefined;
  readonly refusal?: string | undefined;
  /**
   * Further properties, such as `status` or a numeric `code`. For a KommanderError, its details.
   */
  readonly fields?: Readonly<Record<string, Field>> | undefined;
  /** Its `cause`, then the cause of that, and so on. `fetch` has its `code` there. */
  readonly causes?: readonly Cause[] | undefined;
}

/** The errors that JavaScript throws for a mistake in a program. */
const bugClasses = new Map<string, ErrorConstructor>([
  ['TypeError', TypeError],
  ['RangeError', RangeError],
  ['ReferenceError', ReferenceError],
  ['SyntaxError', SyntaxError],
]);

const causedBy = '; caused by ';

/** The properties that are no fields. */
const reservedNames = new Set(['name', 'message', 'stack', 'cause', 'refusal', '__proto__']);

/** What is kept of anything that was thrown. Never throws. */
export function problemOf(thrown: unknown): Problem {
  try {
    const { name, code, details } = Object(thrown) as KommanderError;
    const fields = name === 'KommanderError' ? fieldsOf(details) : fieldsOf(thrown);
    const causes = causesOf(thrown);
    return {
      name: truncatedName(name) ?? 'Error',
      message: messageWithCausesOf(thrown).slice(0, problemLimits.messageLengthMax),
      code: truncatedName(code),
      refusal: truncatedName(details?.refusal),
      ...(fields && { fields }),
      ...(causes.length > 0 && { causes }),
    };
  } catch {
    // A getter of the application has thrown.
    return { name: 'Error', message: 'an error that has no text' };
  }
}

/** A problem that the function gets as a KommanderError. */
export function kommanderProblem(code: ErrorCode, message: string, refusal?: string): Problem {
  return { name: 'KommanderError', message, code, refusal };
}

/** The error that a function gets in place of the one that was thrown. */
export function errorOf(problem: Problem, cause: unknown = chainOf(problem.causes)): Error {
  const { name, message, code, refusal, fields } = problem;
  if (name === 'KommanderError' && code !== undefined) {
    const details = { ...fields, ...(refusal !== undefined && { refusal }) };
    const options = { code: code as ErrorCode, details, cause, mayHaveCommitted: false };
    return new KommanderError(message, options);
  }
  return Object.assign(plainErrorOf({ name, message, code }, cause), fields);
}

/**
 * Whether an error indicates a mistake in the program, and not a deliberate failure or an outage.
 */
export function isBug(problem: Problem): boolean {
  // `fetch` throws a TypeError for a failure of the network too. Its cause then is an error of the
  // system or the socket, with a code. For a wrong URL, the cause is another TypeError.
  const cause = problem.causes?.[0];
  if (problem.name === 'TypeError' && cause?.code !== undefined) return namesMistake(cause);
  return namesMistake(problem);
}

/** Whether an attempt has ended without its outcome being known, so that it may have had effect. */
export function isInDoubt(problem: Problem | undefined): boolean {
  if (problem?.name !== 'KommanderError') return false;
  return problem.code === 'WAIT_TIMEOUT' || problem.code === 'ABORTED';
}

/** What a problem adds to the size of its entry. */
export function problemSizeOf({ message, fields, causes }: Problem): number {
  const lengthOf = (part: unknown): number =>
    part === undefined ? 0 : JSON.stringify(part).length;
  return message.length + lengthOf(fields) + lengthOf(causes);
}

function namesMistake({ name, code }: Cause): boolean {
  return bugClasses.has(name) || code === 'INVALID_ARGUMENT' || code === 'INVALID_OPTION';
}

function truncatedName(text: unknown): string | undefined {
  return typeof text === 'string' ? text.slice(0, problemLimits.nameLengthMax) : undefined;
}

function plainErrorOf({ name, message, code }: Cause, cause: unknown): Error {
  const error = new (bugClasses.get(name) ?? Error)(message, cause === undefined ? {} : { cause });
  return Object.assign(error, { name }, code === undefined ? {} : { code });
}

function chainOf(causes: readonly Cause[] = []): Error | undefined {
  return causes.reduceRight<Error | undefined>(
    (inner, cause) => plainErrorOf(cause, inner),
    undefined,
  );
}

function causesOf(thrown: unknown): Cause[] {
  const causes: Cause[] = [];
  let next = (Object(thrown) as Error).cause;
  while (causes.length + 1 < problemLimits.causesMax) {
    const { name, message, code, cause } = Object(next) as Record<string, unknown>;
    if (typeof message !== 'string') break;
    causes.push({
      name: truncatedName(name) ?? 'Error',
      message: message.slice(0, problemLimits.fieldLengthMax),
      code: Number.isFinite(code) ? (code as number) : truncatedName(code),
    });
    next = cause;
  }
  return causes;
}

function messageWithCausesOf(thrown: unknown): string {
  const { message = thrown, cause } = Object(thrown) as { message?: unknown; cause?: unknown };
  const texts = [String(message)];
  let next = cause as { message?: unknown; cause?: unknown } | undefined;
  for (let count = 1; count < problemLimits.causesMax && next; count++) {
    const text = typeof next === 'string' ? next : next.message;
    // An error that `errorOf` has made already has the messages of its causes in its own message.
    if (typeof text === 'string' && !texts[0]?.includes(causedBy + text)) texts.push(text);
    next = next.cause as typeof next;
  }
  return texts.join(causedBy) || String(thrown);
}

function fieldsOf(source: unknown): Record<string, Field> | undefined {
  if (typeof source !== 'object' || source === null) return undefined;
  const { code } = source as { code?: unknown };
  // `code` is read by name, because a DOMException inherits it. A code that is a string is left out
  // here, because the problem has its own property for it.
  const properties = Object.entries({
    ...source,
    code: typeof code === 'string' ? undefined : code,
  });
  const kept = properties
    .filter(([name]) => !reservedNames.has(name) && name.length <= problemLimits.nameLengthMax)
    .filter((property): property is [string, Field] => isField(property[1]))
    .sort(([one], [other]) => Number(other === 'code') - Number(one === 'code'))
    .slice(0, problemLimits.fieldsMax);
  return kept.length === 0 ? undefined : Object.fromEntries(kept);
}

function isField(value: unknown): value is Field {
  if (typeof value === 'string') return value.length <= problemLimits.fieldLengthMax;
  return Number.isFinite(value) || typeof value === 'boolean' || value === null;
}
