// Load the main script after the first paint. The timer covers background tabs, which are not painted.
const begin = /** @type {HTMLElement} */ (document.getElementById("begin"));

// The server does not see the fragment, so it has rendered the tree's first rows for every view.
if (!location.hash.startsWith("#/tree")) document.querySelector("#main > *")?.remove();

function load() {
  const { src } = begin.dataset;
  if (!src) return;
  delete begin.dataset.src;
  const script = document.createElement("script");
  Object.assign(script, { type: "module", src, nonce: begin.nonce });
  document.body.append(script);
}

requestAnimationFrame(() => setTimeout(load));
setTimeout(load, 200);

// Record a click on a row before the main script has loaded, so that it can replay the click.
document.querySelector("#main > *")?.addEventListener("click", (event) => {
  const { target, detail } = /** @type {MouseEvent & {target: Element}} */ (event);
  const row = target.closest(".tree-row");
  const turns = target.matches(".opens");
  if (row) Object.assign(begin.dataset, { goes: turns ? "" : row.textContent, opens: turns || detail > 1 ? row.textContent : "" });
});
