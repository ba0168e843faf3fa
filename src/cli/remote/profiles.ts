// The profile file: addresses and credentials of clusters, by name. Messages show no values from
// the file except paths and addresses.

import { existsSync } from 'node:fs';
import { homedir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import type { KommanderError } from '../../base/errors.ts';
import { shownJson } from '../../base/shown-json.ts';
import { usageError } from '../../base/usage-error.ts';
import { readWrittenText } from '../../net/index.ts';
import { nameAmong } from '../../server/input/spellings.ts';
import { nodeUrls } from '../../server/input/urls.ts';
import { clientVariables, type Environment, plainText } from '../../server/input/variables.ts';
import { parseWrittenObject } from '../../server/input/written-object.ts';
import type { CredentialFlags } from './http-client.ts';

/** A cluster in the profile file. The paths are absolute. */
export interface Profile extends CredentialFlags {
  readonly name: string;
  readonly urls: readonly string[];
}

const fileKeys = ['tokenFile', 'ca', 'certificate', 'key'];
export const profileSample =
  '{ "prod": { "url": "https://a:7101,https://b:7101", "tokenFile": "token" } }';

/** The file may be missing unless a variable names it. @throws INVALID_OPTION */
export function loadProfiles(environment: Environment): {
  readonly file: string;
  readonly profiles: readonly Profile[];
} {
  const named = plainText(environment[clientVariables.profileFile] ?? '');
  const folder = environment.XDG_CONFIG_HOME || '~/.config';
  const usual = (ending: string): string =>
    absolute(join(folder, 'kommander', `profiles.${ending}`), '.');
  const file =
    named === ''
      ? (['json', 'yaml', 'yml'].map(usual).find((each) => existsSync(each)) ?? usual('json'))
      : absolute(named, '.');
  if (named === '' && !existsSync(file)) return { file, profiles: [] };
  let text: string;
  try {
    text = readWrittenText(file);
  } catch (error) {
    if (!(error instanceof Error)) throw error;
    throw badProfile(`the profile file ${file} cannot be read: ${error.message}`);
  }
  return { file, profiles: parseProfiles(text, file) };
}

/** @throws INVALID_OPTION */
export function parseProfiles(text: string, file: string): Profile[] {
  try {
    const named = Object.entries(text.trim() === '' ? {} : parseWrittenObject(text, file));
    return named.map(([name, fields]) => profileOf(name, fields, file));
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    throw badProfile(`the profile file ${file} ${error.message}`);
  }
}

function profileOf(name: string, fields: unknown, file: string): Profile {
  const origin = `profile ${shownJson(name, 80)} in ${file}`;
  const bad = (problem: string): KommanderError => badProfile(`${origin}: ${problem}`);
  if (typeof fields !== 'object' || fields === null || Array.isArray(fields))
    throw bad(`expected an object, as in ${profileSample}`);
  const byKey = new Map<string, unknown>();
  for (const [written, value] of Object.entries(fields)) {
    const key = nameAmong(['url', 'token', ...fileKeys], written) ?? written;
    if (byKey.has(key)) throw bad(`"${key}" is there in two spellings: leave one of them out`);
    byKey.set(key, value);
  }
  const { url, ...files } = Object.fromEntries(byKey);
  const paths = Object.entries(files).map(([key, path]) => {
    if (key === 'token') throw bad('a secret does not belong there: name its file in "tokenFile"');
    if (!fileKeys.includes(key))
      throw bad(`there is no key ${shownJson(key, 80)}; valid keys: url, ${fileKeys.join(', ')}`);
    if (typeof path !== 'string' || /^$|\n|^-----/.test(path))
      throw bad(`"${key}" must be the path of a file`);
    return [key, absolute(path, dirname(file))] as const;
  });
  const list = [url].flat();
  if (!list.every((each) => typeof each === 'string'))
    throw bad('"url" must be the address of a node, or a list of them');
  return { name, urls: nodeUrls(list.join(), origin), ...Object.fromEntries(paths) };
}

function absolute(path: string, folder: string): string {
  return /^~[/\\]/.test(path) ? join(homeFolder(), path.slice(2)) : resolve(folder, path);
}

/** A container may run as a user that the system does not know. */
function homeFolder(): string {
  try {
    return homedir();
  } catch (error) {
    if (error instanceof Error && 'code' in error) return '/';
    throw error;
  }
}

export function badProfile(message: string): KommanderError {
  return usageError(message, { option: 'profile' });
}
