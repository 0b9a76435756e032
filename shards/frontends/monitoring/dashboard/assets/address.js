// The address behind the `#`: a page, the thing that it shows, and its search, as in `#/queues?part=mails`.

const searches = new Map(); // The last search of each list, to which a page of a single thing leads back.

// `parts` is null if the address is malformed.
export function here() {
  const [path, ...query] = location.hash.split("?");
  const search = new URLSearchParams(query.join("?"));
  try {
    return { path, parts: path.split("/").slice(1).map(decodeURIComponent), search };
  } catch {
    return { path, parts: null, search };
  }
}

export function searched(...names) {
  const { path, search } = here();
  searches.set(path, location.hash);
  return Object.fromEntries(names.map((name) => [name, search.get(name) ?? ""]));
}

// Replaces the entry of the browser's history, so that "back" does not undo a search letter by letter.
export function search(name, value) {
  const { path, search } = here();
  if (value) search.set(name, value);
  else search.delete(name);
  history.replaceState(null, "", search.size ? `${path}?${search}` : path);
}

export function lastSearch(path) {
  return searches.get(path) ?? path;
}
