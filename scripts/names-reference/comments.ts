// Turns a documenting comment into Markdown.

/** The paragraphs, examples and list of tags of a comment, each as a block of Markdown. */
export function blocksOf(comment: string | undefined): readonly string[] {
  if (comment === undefined) return [];
  // A short comment has its tag on the same line as its text.
  const [first = '', ...rest] = comment.split(/^(?=@\w)|(?<= )(?=@(?:throws|returns|see) )/m);
  const [prose, tags] = first.startsWith('@') ? ['', [first, ...rest]] : [first, rest];
  const examples = tags.filter((tag) => tag.startsWith('@example'));
  const items = tags.filter((tag) => !examples.includes(tag)).flatMap(itemOf);
  return [
    ...prose
      .trim()
      .split(/\n{2,}/)
      .map(escaped),
    items.map((item) => `- ${escaped(item)}`).join('\n'),
    ...examples.map((example) => fenced(example.replace('@example', '').trim())),
  ].filter((block) => block !== '');
}

export function fenced(code: string): string {
  return `\`\`\`ts\n${code}\n\`\`\``;
}

function itemOf(tag: string): readonly string[] {
  const [name, ...words] = tag.trim().split(/\s+/);
  const text = words.join(' ');
  switch (name) {
    case '@param':
    case '@template':
      return [`\`${words[0]}\`: ${words.slice(1).join(' ')}`];
    case '@returns':
      return [`Returns ${text}`];
    case '@throws':
      return [`Throws ${withCodes(text)}`];
    case '@deprecated':
      return [`**Deprecated.** ${text}`];
    case '@see':
      return [`See ${text}`];
    // It tells contributors who may write a field.
    case '@owner':
      return [];
    default:
      throw new Error(`the reference does not know the tag of "${tag.trim()}"`);
  }
}

/** Sets error codes as code, and a colon between those at the beginning and their reason. */
function withCodes(text: string): string {
  return text
    .replace(/^(?:[A-Z][A-Z_]+(?:, | or ))*[A-Z][A-Z_]+(?= (?!or |and )[a-z`])/, '$&:')
    .replaceAll(/`[^`]*`|\b(?:[A-Z]+(?:_[A-Z]+)+|ABORTED)\b/g, (found) =>
      found.startsWith('`') ? found : `\`${found}\``,
    );
}

/**
 * Outside code, Markdown would take `<` for the beginning of a tag, and hide what follows. A link
 * in a comment begins at the root of the package.
 */
function escaped(text: string): string {
  return text
    .replaceAll(/`[^`]*`|</g, (found) => (found === '<' ? '\\<' : found))
    .replaceAll('](docs/', '](../../');
}
