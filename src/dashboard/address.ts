// The addresses of the pages. They are in the URL fragment, so that they survive a reload and the
// sign-in under any prefix, need no route on the node, and keep ids out of the logs of proxies.

export interface Address {
  /** Such as `['workflows', 'checkout', 'order/17']`; empty for the overview. */
  readonly path: readonly string[];
  readonly query: Query;
}

/** A parameter that is undefined or empty is left out. */
export type Query = Readonly<Record<string, string | undefined>>;

export function hrefOf(path: readonly (string | number)[], query: Query = {}): string {
  const parts = path.map((part) => encodeURIComponent(String(part).toWellFormed()));
  const given = Object.entries(query).filter((entry): entry is [string, string] => !!entry[1]);
  const search = new URLSearchParams(given).toString();
  return `#/${parts.join('/')}${search && `?${search}`}`;
}

/** The reverse of `hrefOf`. Any text is an address, if only of a page that does not exist. */
export function addressOf(fragment: string): Address {
  const [, path = '', search] = /^#?([^?]*)(.*)$/s.exec(fragment) ?? [];
  return {
    path: path.split('/').filter(Boolean).map(unescaped),
    query: Object.fromEntries(new URLSearchParams(search)),
  };
}

/** A parameter that counts something; 0 if it is absent or malformed. */
export function countIn(text = ''): number {
  return /^\d{1,9}$/.test(text) ? Number(text) : 0;
}

/** Keeps a part that cannot be decoded: whoever types an address does not escape a percent sign. */
function unescaped(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch (error) {
    if (error instanceof URIError) return part;
    throw error;
  }
}
