// Reads what a `catch` has caught, which may be any value.

/** Unlike `instanceof Error`, this is also true for the errors of Node.js inside a test of Jest. */
export function isError(thrown: unknown): thrown is Error {
  return thrown instanceof Error || Object.prototype.toString.call(thrown) === '[object Error]';
}

/** The message of whatever was thrown. */
export function messageOf(thrown: unknown): string {
  return isError(thrown) ? thrown.message : String(thrown);
}

/** The stack of whatever was thrown, or its message if it has no stack. */
export function stackOf(thrown: unknown): string {
  return isError(thrown) ? (thrown.stack ?? thrown.message) : String(thrown);
}

/** The thrown value if it is an error, or else an error with the value as its message. */
export function asError(thrown: unknown): Error {
  return isError(thrown) ? thrown : new Error(String(thrown));
}

/** The `code` of an error of Node.js or of a library, such as `ENOENT`. */
export function errorCodeOf(thrown: unknown): string | undefined {
  return isError(thrown) && 'code' in thrown ? String(thrown.code) : undefined;
}

/** Whether a call of the operating system has failed. */
export function isSystemError(thrown: unknown): thrown is Error & { readonly syscall: unknown } {
  return isError(thrown) && 'syscall' in thrown;
}

/**
 * Why a connection has failed. For a name with several addresses, Node.js throws an
 * `AggregateError` without a message, and only the errors of the single addresses have the reason.
 */
export function connectionReasonOf(thrown: unknown): string {
  const errors: unknown[] = thrown instanceof AggregateError ? thrown.errors : [];
  const messages = [thrown, ...errors].map((error) => messageOf(error).trim());
  return messages.filter(Boolean).join(', ');
}
