/**
 * Distinguishes a misspelt access word in an ACL file from a topic whose first level contains a blank. `topic rw home/#` and
 * `topic living room/#` have the same form. Reading the first as a topic would grant unintended rights, or remove a `deny`.
 */

const ACCESS_WORDS = ['read', 'write', 'readwrite', 'deny'];

/** Words that other programs and people use for the four access words. */
const OTHER_NAMES: ReadonlySet<string> = new Set(
  (
    'r w rw wr ro wo rwx readonly writeonly writeread allow allowed permit permitted grant granted ' +
    'publish subscribe pubsub denied disallow disallowed forbid forbidden prohibit reject refuse revoke none'
  ).split(' '),
);

/** Ordinary words, plausible in a topic, that differ from an access word by a letter. */
const LOOKALIKES: ReadonlySet<string> = new Set(
  'red road head dead lead bread tread ready reed real rear white den dent reader writer'.split(' '),
);

/** Whether `word`, which is no access word, was meant to be one. */
export function isMisspelt(word: string): boolean {
  const plain = word.toLowerCase().replace(/[^a-z]/g, '');
  if (plain === '' || LOOKALIKES.has(word.toLowerCase())) return false;
  return OTHER_NAMES.has(plain) || ACCESS_WORDS.some(meant => isTypo(plain, meant));
}

/**
 * Returns true if `word` equals `meant`, or differs by one extra, missing or wrong letter or by two swapped neighbours.
 */
function isTypo(word: string, meant: string): boolean {
  let start = 0;
  while (start < word.length && word[start] === meant[start]) start += 1;
  let left = word.length;
  let right = meant.length;
  while (left > start && right > start && word[left - 1] === meant[right - 1]) {
    left -= 1;
    right -= 1;
  }
  const typed = word.slice(start, left);
  const wanted = meant.slice(start, right);
  if (typed.length <= 1 && wanted.length <= 1) return true;
  return typed.length === 2 && typed[0] === wanted[1] && typed[1] === wanted[0] && wanted.length === 2;
}
