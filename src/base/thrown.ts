// Reads what a `catch` has caught, which may be any value.

/** The message of whatever was thrown. */
export function messageOf(thrown: unknown): string {
  return thrown instanceof Error ? thrown.message : String(thrown);
}

/** The stack of whatever was thrown, or its message if it has no stack. */
export function stackOf(thrown: unknown): string {
  return thrown instanceof Error ? (thrown.stack ?? thrown.message) : String(thrown);
}

/** The thrown value if it is an error, or else an error with the value as its message. */
export function asError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}

/** The `code` of an error of Node.js or of a library, such as `ENOENT`. */
export function errorCodeOf(thrown: unknown): string | undefined {
  return thrown instanceof Error && 'code' in thrown ? String(thrown.code) : undefined;
}

/** Whether a call of the operating system has failed. */
export function isSystemError(thrown: unknown): thrown is Error & { readonly syscall: unknown } {
  return thrown instanceof Error && 'syscall' in thrown;
}
