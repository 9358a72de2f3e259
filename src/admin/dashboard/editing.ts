/** Holds back the refreshes of a page while one of its dialogs is open, because new data could replace or close the form. */
import { createContext } from 'preact';
import { useLayoutEffect } from 'preact/hooks';

/** True for the parts of a page that lie behind its dialogs. */
export const BehindDialogs = createContext(false);

let openCount = 0;
const ends = new EventTarget();

export function useEditing(isEditing: boolean): void {
  useLayoutEffect(() => {
    if (!isEditing) return;
    openCount++;
    return () => {
      if (--openCount === 0) ends.dispatchEvent(new Event('end'));
    };
  }, [isEditing]);
}

/** Returns whether a form is being edited. If so, it calls `resume` when the last one is closed. */
export function waitsForEditing(resume: () => unknown, signal: AbortSignal): boolean {
  if (openCount > 0) ends.addEventListener('end', resume, { once: true, signal });
  return openCount > 0;
}
