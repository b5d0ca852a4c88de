import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { MARKUP } from './page/markup.ts';
import { STYLE } from './page/style.ts';

/** The status page's scripts, concatenated so that they share one JavaScript scope. */
const SCRIPT = ['dom.js', 'samples.js', 'plots.js', 'show.js', 'poll.js']
  .map((name) => readFileSync(new URL(`page/browser/${name}`, import.meta.url), 'utf8'))
  .join('\n');

/**
 * The status page, as one self-contained file. Its data comes from /status, and is inserted as text, never as HTML.
 */
export const STATUS_PAGE = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>pgmm</title>
<style>${STYLE}</style>
</head>
<body>
${MARKUP}<script type="module">${SCRIPT}</script>
</body>
</html>
`;

/** The Content-Security-Policy: it allows only the page's own style and script, and requests to its own server. */
export const PAGE_POLICY = [
  "default-src 'none'",
  `style-src ${hashOf(STYLE)}`,
  `script-src ${hashOf(SCRIPT)}`,
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
].join('; ');

function hashOf(text: string): string {
  return `'sha256-${createHash('sha256').update(text).digest('base64')}'`;
}
