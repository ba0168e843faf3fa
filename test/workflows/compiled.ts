// Functions as a compiler leaves them. Below ES2017, `async` functions become generators.

import { transformSync } from 'esbuild';

/** @param source an expression */
export async function compiled<Value>(source: string, target: string): Promise<Value> {
  const { code } = transformSync(`export default ${source}`, { target });
  const made = (await import(`data:text/javascript,${encodeURIComponent(code)}`)) as {
    default: Value;
  };
  return made.default;
}
