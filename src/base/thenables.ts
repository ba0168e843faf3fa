// Results of application code that the library does not await. Any of them may be a promise, even
// of the application's own type, and its unhandled rejection would end the process.

/** Whether `value` can be awaited. It need not be a native promise. */
export function isThenable<T>(value: T | PromiseLike<T>): value is PromiseLike<T> {
  return typeof value === 'object' && value !== null && 'then' in value;
}

/** Reports a later rejection of `outcome`, which is not awaited. */
export function onRejection(outcome: unknown, failed: (error: unknown) => void): void {
  if (isThenable(outcome)) Promise.resolve(outcome).catch(failed);
}
