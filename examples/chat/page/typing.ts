/** Typing signals, which go from page to page without the back end. */
import { useEffect, useRef, useState } from 'react';

/** Time after which a page repeats its signal, while its user types. */
const REPEAT_MS = 1500;
/** Time for which a signal holds. A volatile message may be dropped, so a signal ends by itself. */
const HOLD_MS = 4000;

/** Returns a function for each keystroke, which publishes only changes and occasional repeats. */
export function useTypingSignal(publish: (isTyping: boolean) => void): (isTyping: boolean) => void {
  const last = useRef({ isTyping: false, at: 0 });
  return (isTyping) => {
    if (isTyping === last.current.isTyping && performance.now() - last.current.at < REPEAT_MS) return;
    last.current = { isTyping, at: performance.now() };
    publish(isTyping);
  };
}

/** Returns the users who are typing, and a function that takes their signals. */
export function useTypists(): [string[], (user: string, isTyping: boolean) => void] {
  const [ends, setEnds] = useState(new Map<string, number>());
  useEffect(() => {
    if (!ends.size) return undefined;
    const first = Math.min(...ends.values());
    const expire = () => setEnds((all) => new Map([...all].filter(([, end]) => end > first)));
    const timer = setTimeout(expire, first - performance.now());
    return () => clearTimeout(timer);
  }, [ends]);

  function setTyping(user: string, isTyping: boolean) {
    const end = performance.now() + (isTyping ? HOLD_MS : 0);
    setEnds((all) => (isTyping || all.has(user) ? new Map(all).set(user, end) : all));
  }
  return [[...ends.keys()], setTyping];
}

export function describeTyping(users: string[]): string {
  if (users.length > 2) return `${users.length} people are typing…`;
  return users.length ? `${users.join(' and ')} ${users.length === 1 ? 'is' : 'are'} typing…` : '';
}
