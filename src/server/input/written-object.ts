// Parses a hand-written configuration file: JSON, JSON with comments and trailing commas, or YAML.
// The readers of the last two are loaded only for a string that needs them. No message quotes the
// text: the wrong file may hold a secret.

import { createRequire } from 'node:module';
import type stripJsonComments from 'strip-json-comments';
import type * as Yaml from 'yaml';

/**
 * The object in a string. A value of YAML is always a string, as that of a flag is, so that the
 * node id `01` stays `01`.
 *
 * @param path a name that ends in `.yaml` or `.yml` decides for YAML; otherwise the text decides
 * @throws SyntaxError the message fits after the name of the file
 */
export function parseWrittenObject(text: string, path: string): Readonly<Record<string, unknown>> {
  if (text.includes('\0'))
    throw new SyntaxError('looks like UTF-16 without a byte order mark: save it as UTF-8');
  const parsed = valueIn(text.replaceAll(/\r\n?/g, '\n'), /\.ya?ml$/i.test(path));
  if (typeof parsed === 'object' && parsed !== null && !Array.isArray(parsed)) return { ...parsed };
  throw new SyntaxError('must contain one JSON object, or lines of YAML such as "name: value"');
}

function valueIn(text: string, isNamedYaml: boolean): unknown {
  if (isJson(text)) return jsonIn(text);
  if (isNamedYaml || !/^\s*[{[/]/.test(text)) return yamlIn(text);
  const strip = load<{ default: typeof stripJsonComments }>('strip-json-comments').default;
  const json = strip(text, { trailingCommas: true });
  // JSON with comments after a # is YAML.
  return /(?:^|\s)#/.test(withoutStrings(json)) ? yamlIn(json) : jsonIn(json);
}

/** Options are read synchronously, so `import()` cannot be used. */
function load<Module>(name: string): Module {
  return createRequire(import.meta.url)(name) as Module;
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch (error) {
    if (error instanceof SyntaxError) return false;
    throw error;
  }
}

function jsonIn(json: string): unknown {
  let parsed: unknown;
  try {
    parsed = JSON.parse(json);
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    // After the comma the message quotes the text.
    const reason = error.message.replace(/, [."].*/s, '');
    const bare = withoutStrings(json);
    const at = bare.search(/['‘’“”]/);
    const advice = at < 0 ? '' : `; line ${lineAt(bare, at)}: JSON has only straight double quotes`;
    throw new SyntaxError(`is not JSON: ${reason}${advice}`);
  }
  checkJsonNames(json);
  return parsed;
}

function withoutStrings(json: string): string {
  return json.replace(/"(?:[^"\\\n]|\\.)*"?/g, '""');
}

/**
 * Refuses a name that occurs twice in one object: `JSON.parse` would silently keep the last value.
 */
function checkJsonNames(json: string): void {
  const objects: Set<string>[] = [];
  for (const [token, text, colon] of json.matchAll(/("(?:[^"\\]|\\.)*")(\s*:)?|[{}]/g)) {
    if (token === '{') objects.push(new Set());
    else if (token === '}') objects.pop();
    const names = objects.at(-1);
    if (text !== undefined && colon !== undefined && names !== undefined)
      addName(names, JSON.parse(text) as string);
  }
}

function addName(names: Set<string>, name: string): void {
  if (names.has(name))
    throw new SyntaxError(
      `names ${JSON.stringify(name)} twice in one object: leave one of them out`,
    );
  names.add(name);
}

const yamlAdvice: Partial<Record<Yaml.ErrorCode, string>> = {
  TAB_AS_INDENT: 'indent with spaces, not tabs',
  MULTIPLE_DOCS: 'a second document begins',
  BAD_DQ_ESCAPE: 'put a value with backslashes in single quotes',
};
const usualYamlAdvice =
  'check the indentation, write "name: value", and put a value with brackets or other signs in quotes';

function yamlIn(text: string): unknown {
  const yaml = load<typeof Yaml>('yaml');
  const document = yaml.parseDocument(text, {
    schema: 'failsafe',
    customTags: ['null'],
    merge: true,
    stringKeys: true,
    prettyErrors: false,
    // The library's own check takes quadratic time, and does not say the name.
    uniqueKeys: false,
  });
  const [problem] = [...document.errors, ...document.warnings];
  if (problem !== undefined) {
    const advice = yamlAdvice[problem.code] ?? usualYamlAdvice;
    throw new SyntaxError(`is not YAML: line ${lineAt(text, problem.pos[0])}: ${advice}`);
  }
  try {
    yaml.visit(document, {
      // A template that left a value out must not turn its option off, as `null` does.
      Scalar(_key, scalar) {
        if (scalar.source === '') scalar.value = '';
      },
      Map(_key, { items }) {
        const names = new Set<string>();
        for (const { key } of items) addName(names, String(key));
      },
    });
    return document.toJS();
  } catch (error) {
    if (error instanceof SyntaxError) throw error;
    throw new SyntaxError(
      'is not YAML that can be used: it is nested too deeply, or an alias (*name) is unknown, misplaced or used too often',
    );
  }
}

function lineAt(text: string, offset: number): number {
  return text.slice(0, offset).split('\n').length;
}
