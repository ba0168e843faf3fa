// The licences of the packages in a bundle. Most licences require their text in every copy of the
// code, and a bundle is a copy that is committed and shipped without `node_modules`.

import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { asStored } from '../hashes.ts';

const packageFolder = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/;
const noticeName = /^(?:(?:un)?licen[cs]e|notice|copying|copyright)(?![a-z])(?!.*\.[cm]?[jt]s$)/i;

/**
 * One comment for the end of a bundle; empty if it has no package. It begins with `/*!`, so that
 * the application's own bundler keeps it too.
 *
 * @param files those that have code in the bundle, by their paths from `base`
 */
export function noticesOf(base: string, files: readonly string[]): string {
  const folders = new Set(files.flatMap((file) => packageFolder.exec(file)?.[0] ?? []));
  const notices = new Set(Array.from(folders, (folder) => noticeOf(resolve(base, folder))));
  if (notices.size === 0) return '';
  const text = [...notices].sort().join('\n\n').replaceAll('*/', '* /');
  const lines = text.split('\n').map((line) => ` * ${line}`.trimEnd());
  return `/*! The packages in this file, and their licences:\n *\n${lines.join('\n')}\n */\n`;
}

function noticeOf(folder: string): string {
  const read = (name: string): string => asStored(readFileSync(join(folder, name), 'utf8')).trim();
  const manifest = existsSync(join(folder, 'package.json')) ? read('package.json') : '{}';
  const { name, version, license } = JSON.parse(manifest) as Record<string, unknown>;
  const title = [
    name ?? folder.replace(/^.*node_modules./, ''),
    version,
    typeof license === 'string' && `(${license})`,
  ];
  const texts = readdirSync(folder)
    .filter((each) => noticeName.test(each) && statSync(join(folder, each)).isFile())
    .sort()
    .map(read);
  return [`== ${title.filter(Boolean).join(' ')} ==`, ...texts].join('\n\n');
}
