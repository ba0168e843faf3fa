// Lets this process say that it runs on another operating system or processor.

/** Runs `work` while `process.platform` or `process.arch` has another value. */
export async function pretending<Result>(
  name: 'platform' | 'arch',
  value: string,
  work: () => Result | Promise<Result>,
): Promise<Result> {
  const real = process[name];
  Object.defineProperty(process, name, { value });
  try {
    return await work();
  } finally {
    Object.defineProperty(process, name, { value: real });
  }
}
