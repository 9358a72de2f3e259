import type { VNode } from 'preact';
import { messageOf } from '../requests.js';
import { SmallButton } from './layout.js';
import { announce } from './toast.js';

/** The browser needs the address of a file only until its download has begun. */
const DOWNLOAD_START_MS = 60_000;
const NAME_LENGTH_MAX = 100;

/** The file has a type that no browser renders, because clients have chosen its bytes. */
export function saveFile(name: string, parts: BlobPart[]): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob(parts, { type: 'application/octet-stream' }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), DOWNLOAD_START_MS);
}

/** Saves a whole payload. The topic cannot choose the ending of the file's name, which decides what opens the file. */
export function DownloadButton(props: {
  readonly topic: string;
  readonly read: () => Promise<Uint8Array>;
}): VNode {
  const words = props.topic.match(/[\p{L}\d]+/gu) ?? ['payload'];
  const click = () =>
    props.read().then(
      bytes => saveFile(`${words.join('-').slice(-NAME_LENGTH_MAX)}.bin`, [bytes.slice()]),
      error => announce(`The download has failed. ${messageOf(error)}`),
    );
  return <SmallButton onClick={click}>Download</SmallButton>;
}
