// Turns an error into text, which is all that a failed job, workflow run or event keeps of it.

export const errorTextLengthMax = 1_024;

/** The most errors in one text. The limit also ends a cycle of causes. */
const errorCountMax = 8;

/** The text of whatever was thrown, and those of its causes. Never throws. */
export function errorText(thrown: unknown): string {
  const errors = [thrown];
  const texts: string[] = [];
  for (const error of errors) {
    texts.push(textWithoutCauses(error));
    for (const cause of causesOf(error))
      if (errors.length < errorCountMax && !errors.includes(cause)) errors.push(cause);
  }
  const isNotRepeated = (text: string, at: number): boolean =>
    !texts.slice(0, at).some((earlier) => earlier.includes(text));
  const shown = texts.filter(isNotRepeated);
  // A long message must leave room for its causes.
  const restLength = shown.slice(1).reduce((sum, text) => sum + text.length + causedBy.length, 0);
  shown[0] =
    shown[0]?.slice(0, Math.max(errorTextLengthMax / 2, errorTextLengthMax - restLength)) ?? '';
  return shown.join(causedBy).slice(0, errorTextLengthMax).toWellFormed();
}

const causedBy = '; caused by ';
const noText = 'an error that has no text';

function textWithoutCauses(error: unknown): string {
  try {
    return (lacksToString(error) ? objectText(error) : textOf(error)).slice(0, errorTextLengthMax);
  } catch {
    return noText;
  }
}

/** Whether it is an object without a string of its own. */
function lacksToString(error: unknown): error is object {
  if (typeof error !== 'object' || error === null) return false;
  return error.toString === undefined || textOf(error).startsWith('[object ');
}

function textOf(value: unknown): string {
  return String(value);
}

/** The fields that tell what went wrong. Others may hold a request with its credentials. */
const diagnosticFields = [
  'name',
  'message',
  'code',
  'status',
  'statusCode',
  'statusText',
  'type',
  'reason',
  'detail',
  'error',
];

function objectText(error: object): string {
  const primitiveFields = (names: readonly string[]): string[] =>
    names.flatMap((name) => {
      const value: unknown = Reflect.get(error, name);
      return Object(value) === value || value === undefined ? [] : `${name}: ${textOf(value)}`;
    });
  const diagnostics = primitiveFields(diagnosticFields);
  const fields =
    diagnostics.length > 0 ? diagnostics : primitiveFields(Object.keys(error).slice(0, 16));
  return fields.length > 0 ? `{ ${fields.join(', ')} }` : noText;
}

/** An `AggregateError` has `errors`, and some clients reject with `{ error }`. */
function causesOf(thrown: unknown): unknown[] {
  try {
    const { cause, errors, error } = Object(thrown) as Record<string, unknown>;
    const several: unknown[] = Array.isArray(errors) ? errors.slice(0, errorCountMax) : [];
    const inner = typeof error === 'object' ? error : undefined;
    return [cause, inner, ...several].filter((each) => each !== undefined && each !== null);
  } catch {
    // A getter of the application has thrown, and the first error is the one to report.
    return [];
  }
}
