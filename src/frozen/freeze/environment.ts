// Refuses a service whose own modules read `process.env`. A bundle does not freeze the environment,
// so replicas could differ. Packages are not checked: many read it only for their logging.

import type { Bundle } from './bundling.ts';
import { loadedModule } from './load-check.ts';
import { refusal } from './refusal.ts';
import type { Service } from './services.ts';

const environmentRead = /\bprocess(?:\??\.env\b|\["env"\])|\{[^{}]*\benv\b[^{}]*\} = process\b/;

/**
 * Only `authorize` may read the environment, because that function is not replicated.
 *
 * @param text the bundle as it would be stored
 * @throws INVALID_ARGUMENT
 */
export async function checkEnvironment(
  service: Service,
  { ownFiles }: Bundle,
  text: string,
): Promise<void> {
  if (firstReading(text, ownFiles) === undefined) return;
  let rest = text;
  for (const source of await authorizersIn(service, text)) rest = rest.replaceAll(source, '');
  const found = firstReading(rest, ownFiles);
  if (found === undefined) return;
  throw refusal(
    `"${service.name}" cannot be frozen: ${found.file} reads process.env, which may differ between nodes and over time, in \`${found.line}\`. Write the value into the code, or keep it in the state and set it with a command. Only the function authorize itself may read process.env`,
  );
}

function firstReading(
  text: string,
  ownFiles: readonly string[],
): { readonly file: string; readonly line: string } | undefined {
  // esbuild begins the code of each file with a comment that names it.
  for (const part of text.split(/^\/\/ /m)) {
    const [file = '', ...lines] = part.split('\n');
    if (!ownFiles.includes(file)) continue;
    const line = lines.find(
      (each) => !/^\s*(?:\/\/|\/?\*)/.test(each) && environmentRead.test(each),
    );
    if (line !== undefined) return { file, line: line.trim().slice(0, 200) };
  }
  return undefined;
}

/**
 * The source texts of `authorize` in all services of the bundle. A bundle has several services if
 * one imports another to send it messages.
 */
async function authorizersIn(service: Service, text: string): Promise<string[]> {
  const names = Array.from(
    text.matchAll(/^var ([\w$]+) = defineMachine\d*\(/gm),
    ([, name]) => name,
  );
  const withOthersExported = `${text}\nexport const others = [${names.join()}];`;
  const { service: own, others = [] } = await loadedModule(service, withOthersExported);
  return [own, ...others].flatMap((each) => each?.definition?.authorize?.toString() ?? []);
}
