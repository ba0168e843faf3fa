// Errors as JSON. `JSON.stringify` alone leaves out the message and the cause, because they are not
// enumerable.

/** How many levels of causes are shown. The limit also ends a cycle. */
export const causeDepthMax = 8;
/**
 * How many errors of an `AggregateError` are shown. Node.js throws one when it cannot connect to a
 * name with several addresses.
 */
const aggregatedMax = 4;
/** How many levels of a field are shown. */
const plainDepthMax = 4;

/** The name, message, fields and causes of an error, without its stack. */
export function errorJson(error: Error, depthMax: number = causeDepthMax): Record<string, unknown> {
  const { name, message, cause } = error;
  const errors: unknown = error instanceof AggregateError ? error.errors : undefined;
  const inner = (value: unknown, depth: number): unknown =>
    value instanceof Error && depth > 0 ? errorJson(value, depth - 1) : plain(value);
  const fields = Object.entries(error).filter(([key]) => key !== 'cause');
  return {
    ...Object.fromEntries(fields.map(([key, value]) => [key, plain(value)])),
    name,
    message,
    ...(cause !== undefined && { cause: inner(cause, depthMax) }),
    ...(Array.isArray(errors) && {
      errors: errors.slice(0, aggregatedMax).map((each) => inner(each, Math.min(depthMax, 1))),
    }),
  };
}

/**
 * The same error with a hidden `toJSON`, unless it has one. A frozen error gets a stand-in that
 * inherits from it.
 */
export function withJsonForm(error: Error): Error {
  if ('toJSON' in error) return error;
  const holder = Object.isExtensible(error) ? error : (Object.create(error) as Error);
  const value = (): unknown => errorJson(error);
  return Object.defineProperty(holder, 'toJSON', { value, configurable: true, writable: true });
}

/**
 * Primitives, and lists and plain objects of them. Other objects, such as a socket, are large or
 * lead back to the error.
 */
function plain(value: unknown, depth: number = plainDepthMax): unknown {
  if (typeof value === 'bigint') return String(value);
  if (typeof value !== 'object' || value === null || value instanceof Date) return value;
  if (value instanceof Error) return value.message;
  const inner = (each: unknown): unknown => plain(each, depth - 1);
  if (depth > 0 && Array.isArray(value)) return value.map(inner);
  if (depth === 0 || Object.getPrototypeOf(value) !== Object.prototype) return '[object]';
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, inner(each)]));
}
