// Reads URLs of the HTTP API that operators write.

import type { KommanderError } from '../../base/errors.ts';
import { usageError } from '../../base/usage-error.ts';

/** Where `kommander serve` listens by default. */
export const defaultUrl = 'http://127.0.0.1:7101';
const passwordAdvice = 'the URL of a node has no name or password: give --token-file FILE';

/** The URLs in a list with commas or blanks, each once. @throws INVALID_OPTION */
export function nodeUrls(list: string, option: string): string[] {
  // Before the list is split: a part of a password must not appear in a message.
  if (/(?:^|\/\/|[\s,])[^/]{0,1024}@/.test(list)) throw badUrl(option, passwordAdvice);
  const urls = (list.match(/[^\s,]+/g) ?? []).map((text) => nodeUrl(text, option));
  if (urls.length === 0) throw badUrl(option, `it is empty: expected a URL such as ${defaultUrl}`);
  return [...new Set(urls)];
}

/**
 * The URL of a node without slashes at its end; `http://` may be left out, and `:PORT` is on this
 * machine.
 *
 * @param option where it comes from, for the error: `--url`
 * @throws INVALID_OPTION
 */
export function nodeUrl(text: string, option: string): string {
  const withScheme = text.includes('://') ? text.trim() : `http://${text.trim()}`;
  const url = withScheme.replace(/^(\w+:\/\/)(?=:\d)/, (scheme) => `${scheme}127.0.0.1`);
  // `URL` would parse a bare port as an IPv4 address.
  if (!/^https?:\/\/(?!\d{2,5}$)/i.test(url) || !URL.canParse(url))
    throw badUrl(option, `"${text}" is not a URL such as ${defaultUrl}`);
  const { username, password, origin, pathname, search, hash } = new URL(url);
  if (username !== '' || password !== '') throw badUrl(option, passwordAdvice);
  if (search === '' && hash === '') return withoutSlashes(origin + pathname);
  throw badUrl(
    option,
    `"${text}" has more than the address of the node: leave out ${search}${hash}`,
  );
}

/** A regular expression for the slashes at the end would take quadratic time with many slashes. */
function withoutSlashes(url: string): string {
  let end = url.length;
  while (url[end - 1] === '/') end -= 1;
  return url.slice(0, end);
}

function badUrl(option: string, problem: string): KommanderError {
  return usageError(`${option}: ${problem}`, { option: option.replace(/^--/, '') });
}
