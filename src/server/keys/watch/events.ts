// The text of server-sent events (docs/server/http-api.md#get-v1watch). Keys and values appear
// only inside one line of JSON, so they cannot end an event or control a terminal.

import { isUtf8 } from 'node:buffer';
import type { KommanderError } from '../../../base/errors.ts';
import { errorBody } from '../../../base/http-errors.ts';
import { escapeControlCharacters } from '../../../base/shown-json.ts';
import type { Change } from '../store/watch-queries.ts';

export function controlEvent(name: 'reset' | 'ready' | 'progress', id?: string): string {
  return eventText(name, '{}', id);
}

/** An expiry is a `delete` with a further field, so that every watcher drops the key. */
export function changeEvent({ key, version: index, value, isExpiry }: Change, id?: string): string {
  const json = escapeControlCharacters(
    JSON.stringify({ key, index, expired: isExpiry, ...(value && valueField(value)) }),
  );
  return eventText(value === undefined ? 'delete' : 'put', json, id);
}

/** Not called `error`: `EventSource` has that name for a broken connection. */
export function failureEvent(error: KommanderError, id?: string): string {
  return eventText('failure', errorBody(error).trimEnd(), id);
}

/** Control characters would take six bytes each in JSON. */
export function valueField(value: Uint8Array): { value: string } | { valueBase64: string } {
  const bytes = Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  const text = isUtf8(bytes) ? bytes.toString() : undefined;
  const isText = text !== undefined && !/[^\P{Cc}\t\n\r]/u.test(text);
  return isText ? { value: text } : { valueBase64: bytes.toString('base64') };
}

function eventText(name: string, json: string, id: string | undefined): string {
  return `event: ${name}\ndata: ${json}\n${id === undefined ? '' : `id: ${id}\n`}\n`;
}
