import type { VNode } from 'preact';
import { SmallButton } from './layout.js';
import { announce } from './toast.js';

/** A page that came over plain HTTP from another machine has no `navigator.clipboard`. */
async function copy(text: string): Promise<void> {
  if (isSecureContext) return navigator.clipboard.writeText(text);
  const fill = (event: ClipboardEvent) => {
    event.clipboardData!.setData('text/plain', text);
    event.preventDefault();
  };
  document.addEventListener('copy', fill);
  const isCopied = document.execCommand('copy');
  document.removeEventListener('copy', fill);
  if (!isCopied) throw new Error('the browser refused to copy');
}

export function CopyButton({ label, text }: { readonly label: string; readonly text: () => string }): VNode {
  const click = () =>
    copy(text()).then(
      () => announce('Copied.'),
      () => announce('The browser refused to copy. Select the text instead.'),
    );
  return <SmallButton onClick={click}>{label}</SmallButton>;
}
