// Quotes the paths and names in the commands that tools print, which operators paste into a shell.
// On Windows that is cmd.exe, in a form that PowerShell reads alike unless it has `$`, `%` or `"`.

/** Whether commands are printed for Windows. In the dashboard, the browser's platform decides. */
export function isWindowsShell(): boolean {
  const host = globalThis as Partial<Record<'process' | 'navigator', { platform?: string }>>;
  return /^win/i.test((host.process ?? host.navigator)?.platform ?? '');
}

/** The text as one word of this platform's shell. */
export function shellWord(text: string): string {
  if (!isWindowsShell()) return posixWord(text);
  // cmd.exe expands `%NAME%` within quotes too, and takes its escape `^` only outside of them.
  return text
    .split(/(?<=%[a-z_][^%]*)%/i)
    .map((part) => (part === '' && text !== '' ? '' : windowsWord(part)))
    .join('^%');
}

/** The text as one word of a POSIX shell. */
export function posixWord(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/**
 * The text as one argument of a program that cmd.exe starts; `%` is left to the caller. A quote is
 * doubled, because after `\"` cmd.exe would take the rest for unquoted, and obey an `&` in it.
 */
export function windowsWord(text: string): string {
  if (/^[\w+:./-]+$/.test(text)) return text;
  return `"${text.replaceAll(/\\+(?="|$)|"/g, '$&$&')}"`;
}
