/** Shows a payload that is text apart from a few bytes, such as a C string. This file also runs in a browser. */

/** One printable character of UTF-8 in Latin-1, or in the group any other byte. */
const CHARACTER =
  /[\t\n\r -~]|\xc2[\xa0-\xbf]|[\xc3-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|(.)/gs;
/** Beyond its first stray byte, a text has at most one for this many characters. */
const CHARACTERS_PER_STRAY_BYTE = 16;

/** Returns the text with escapes such as `\x00` for its other bytes, or undefined if the payload is binary. */
export function escapedText(bytes: Uint8Array): string | undefined {
  let end = bytes.length;
  while (bytes[end - 1] === 0) end--;
  const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
  const latin1 = Array.from(bytes.subarray(0, end), byte => String.fromCharCode(byte)).join('');
  let [characters, strays] = [0, 0];
  const text = latin1.replace(CHARACTER, (found: string, stray: string | undefined, at: number) => {
    const character = found.length === 1 ? found : decoder.decode(bytes.subarray(at, at + found.length));
    if (stray === undefined && !character.includes('\ufffd')) {
      characters++;
      return character;
    }
    strays += found.length;
    return Array.from(found, one => `\\x${one.charCodeAt(0).toString(16).padStart(2, '0')}`).join('');
  });
  const isText = characters > strays && (strays - 1) * CHARACTERS_PER_STRAY_BYTE <= characters;
  return isText ? text + '\\x00'.repeat(bytes.length - end) : undefined;
}
