import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path/posix';

const FENCED = /^```(\w*)\n(.*?)^```$/gms;

/** Returns the contents of a page's fenced code blocks in one language. */
export function blocks(page: string, language = 'sh'): string[] {
  const all = [...readFileSync(page, 'utf8').matchAll(FENCED)];
  return all.filter(([, name]) => name === language).map(([, , block]) => block!);
}

const prose = (path: string) => readFileSync(path, 'utf8').replace(FENCED, '');

/** Returns the relative links of a page. `page` and each `file` are paths from `root`. */
export function linksOf(
  page: string,
  root = '.',
): { page: string; file: string; anchor: string | undefined }[] {
  const links = prose(join(root, page)).matchAll(/\]\((?!https?:)([^)#]*)(?:#([^)]+))?\)/g);
  return [...links].map(([, target, anchor]) => {
    const file = target === '' ? page : join(dirname(page), target!).replace(/\/$/, '');
    return { page, file, anchor };
  });
}

/** Returns the anchors of a page: those that GitHub gives to its headings, and those written as `<a id="NAME"></a>`. */
export function anchorsOf(page: string): string[] {
  return anchorsIn(prose(page));
}

/** Returns the text of a section up to the next heading, in one line and without the targets of its links. */
export function sectionOf(page: string, anchor: string): string | undefined {
  // An explicit anchor stands before its heading.
  const sections = prose(page).split(/^(?=<a id=)|(?<!<\/a>\n\n)^(?=#+ )/m);
  return sections
    .find(section => anchorsIn(section).includes(anchor))
    ?.replace(/\[([^\]]*)\]\([^)]*\)/g, '$1')
    .replace(/\s+/g, ' ');
}

function anchorsIn(text: string): string[] {
  const explicit = [...text.matchAll(/<a id="([^"]+)"><\/a>/g)].map(([, id]) => id!);
  const ofHeadings = [...text.matchAll(/^#+ (.*)$/gm)].map(([, heading]) =>
    heading!
      .toLowerCase()
      .replace(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  );
  return [...ofHeadings, ...explicit];
}
