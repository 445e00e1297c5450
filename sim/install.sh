#!/usr/bin/env bash
# Installs Seedbed's simulator. A project has a copy of this script, .github/install-sim.sh.
# It runs on the bash 3.2 of macOS too. Only its last line starts anything, so a cut copy does nothing.
set -euo pipefail

usage() {
    cat << 'END'
Usage: install.sh [OPTIONS] [URL]

Downloads the simulator and the server from Seedbed's git URL. If no release fits, it builds only the simulator.
Without a URL, it builds the checkout that this script is in.

  --rev REV        A tag, a branch or a full commit [default: the latest release, or else HEAD]
  --rust VERSION   Accept only this Rust. A build installs it with rustup
  --prefix DIR     Install in DIR/lib/seedbed, with links in DIR/bin
                   [default: ~/.cargo if its bin is on PATH, or else ~/.local]
  --profile NAME   The profile of a build. dev builds sooner, and sweep runs faster
                   [default: sweep, as in a release; dev without a URL]
  --no-build       Fail if no release fits

A build from a URL stays in ${XDG_CACHE_HOME:-~/.cache}/seedbed, where the next one reuses it.
END
}

say() { printf '%s\n' "$*" >&2; }
fail() { say "error: $1" && exit "${2:-1}"; }
has() { command -v "$1" > /dev/null; }
need() { has "$1" || fail "$2 needs $1, which is not on PATH"; }

read_arguments() {
    url='' rev='' rust='' profile='' may_build=true prefix=$HOME/.local
    [[ :$PATH: != *":$HOME/.cargo/bin:"* ]] || prefix=$HOME/.cargo
    while (($#)); do
        case $1 in
            --rev | --rust | --prefix | --profile)
                [[ ${2:--} != -* ]] || fail "$1 needs a value" 2
                printf -v "${1#--}" %s "$2"
                shift
                ;;
            --no-build) may_build=false ;;
            -h | --help) usage && exit ;;
            -*) fail "there is no option $1; see --help" 2 ;;
            *)
                [[ $1 && ! $url ]] || fail "expected one git URL; see --help" 2
                url=${1%/}
                ;;
        esac
        shift
    done

    [[ $profile =~ ^(dev|sweep)?$ ]] || fail "--profile is dev or sweep" 2
    [[ $prefix == /* ]] || prefix=$PWD/$prefix
    [[ ! -d $url ]] || url=file://$(cd "$url" && pwd)
    checkout=$(dirname "$0")/..
    [[ $url || (! $rev && -f $checkout/sim/install.sh) ]] || fail "give Seedbed's git URL; see --help" 2
}

# Sets the commit of --rev, and the releases that may have it.
find_releases() {
    commit='' releases=latest/download
    [[ $rev ]] || return 0
    need git --rev
    local refs
    # Git runs outside the user's checkout, whose settings may send another repository's token.
    # The commit of an annotated tag follows the tag, with ^{} after its name.
    refs=$(git -C / ls-remote "$url" | sed 's/\^{}$//') || fail "the repository cannot be read"
    commit=$(awk -v rev="$rev" '$2 == rev || $2 == "refs/heads/" rev || $2 == "refs/tags/" rev { found = $1 } END { print found }' <<< "$refs")
    [[ ! $rev =~ ^[0-9a-f]{40}$ ]] || commit=$rev
    [[ $commit ]] || fail "the repository has no tag or branch $rev, and a commit needs all its 40 digits" 2
    releases=$(sed -n "s|^${commit}[[:space:]]*refs/tags/v|download/v|p" <<< "$refs")
}

# Downloads the file $2 of the release $1. If the server has no such file, or only behind a login, there is none afterwards.
# Any other failure is an error: an outage must not start an hour's build.
download() {
    local from=${url%.git}/releases/$1/$2 status code=0
    status=$(curl --silent --show-error --fail --location --globoff --retry 2 --connect-timeout 30 --speed-time 60 \
        --write-out '%{http_code}' --output "$work/$2" "${from// /%20}" 2> "$work/curl.log") || code=$?
    case $code/$status in
        0/*) ;;
        37/* | */40[14]) rm -f "$work/$2" ;;
        */403) fail "the server refused the download of $2 (HTTP 403), so nothing was installed. A proxy or a rate limit may be the cause. To build instead, give an SSH URL, or run this script in a checkout" ;;
        *) fail "the download of $2 failed, so nothing was installed: $(tail -n 1 "$work/curl.log")" ;;
    esac
}

# Rust's name for this machine.
platform() {
    local cpu
    cpu=$(uname -m)
    case $(uname -s) in
        Linux) echo "$cpu-unknown-linux-gnu" ;;
        Darwin) echo "${cpu/arm64/aarch64}-apple-darwin" ;;
        *) echo "$cpu-$(uname -s)" ;;
    esac
}

# Unpacks the release $1 to $work/new if it fits. Otherwise $misfit says why it does not.
try_release() {
    local listed archive sum version
    need curl "a download"
    download "$1" SHA256SUMS
    [[ -f $work/SHA256SUMS ]] || return 0
    misfit="the release has no archive for $(platform)"
    listed=$(grep -E -m 1 " seedbed-[0-9A-Za-z.+-]+-$(platform)\.tar\.gz$" "$work/SHA256SUMS") || return 0

    archive=${listed##* }
    say "downloading $archive"
    download "$1" "$archive"
    [[ -f $work/$archive ]] || fail "the release lists $archive, but does not have it"
    sum=$(if has sha256sum; then sha256sum; else shasum -a 256; fi < "$work/$archive")
    [[ ${sum%% *} == "${listed%% *}" ]] ||
        fail "$archive has a wrong checksum, so nothing was installed: expected ${listed%% *}, found ${sum%% *}"

    mkdir "$work/new"
    tar -x -z -f "$work/$archive" -C "$work/new" --strip-components 1 --no-same-owner || fail "$archive cannot be unpacked"
    if ! version=$("$work/new/bin/sim" --version 2>&1); then
        misfit="the release does not start on this machine: $version"
    elif [[ $version != *"$commit"* || ($rust && $version != *"Rust $rust"[,.]*) ]]; then
        misfit="the release has another commit or another Rust: $version"
    else
        return 0
    fi
    rm -rf "$work/new"
}

# Not `cargo install --git`: that ignores the folder .cargo, which has the flags of the build.
check_out() {
    need git "a build"
    checkout=${XDG_CACHE_HOME:-$HOME/.cache}/seedbed
    say "building in $checkout, which you can delete afterwards"
    git init --quiet "$checkout"
    git -C "$checkout" config remote.origin.url "$url"
    git -C "$checkout" fetch --quiet --depth 1 origin "${commit:-HEAD}" || fail "${commit:-HEAD} cannot be fetched"
    git -C "$checkout" checkout --quiet --force --detach FETCH_HEAD
    # Each of these would replace a setting in .cargo.
    unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS RUSTC_WORKSPACE_WRAPPER
    profile=${profile:-sweep}
}

# Builds $checkout, and packs the program to $work/new.
build() (
    cd "$checkout"
    if [[ $rust ]]; then
        need rustup "a build with --rust"
        rustup toolchain install "$rust" --profile minimal --no-self-update
        export RUSTUP_TOOLCHAIN=$rust
    fi
    # Older commits have neither .ci/jobs nor .ci/pack.
    [[ ! -x .ci/jobs ]] || export "CARGO_BUILD_JOBS=${CARGO_BUILD_JOBS:-$(.ci/jobs)}"
    local profile=${profile:-dev} target=${CARGO_TARGET_DIR:-target}
    cargo build --locked --profile "$profile" --package sim --bin sim --target-dir "$target" ||
        fail "the build failed, so nothing was installed"

    local program=$target/${profile/dev/debug}/sim
    mkdir -p "$work/new/bin"
    if [[ -x .ci/pack ]]; then .ci/pack "$work/new" "$program"; else cp "$program" "$work/new/bin"; fi
)

# Replaces the installed folder by $work/new. The programs stay in it, and get links.
put_in_place() {
    local name version
    version=$("$work/new/bin/sim" --version)
    [[ ! -e $installed ]] || mv "$installed" "$work/old"
    mv "$work/new" "$installed"
    for name in sim seedbed; do
        if [[ $name == seedbed && -e $prefix/bin/$name && ! $prefix/bin/$name -ef $installed/bin/$name ]]; then
            say "note: kept $prefix/bin/$name, which this script did not install"
        elif [[ -f $installed/bin/$name ]]; then
            ln -s -f -n "$installed/bin/$name" "$prefix/bin/$name"
        elif [[ $(readlink "$prefix/bin/$name") == "$installed/bin/$name" ]]; then
            rm "$prefix/bin/$name"
            say "note: the server of the previous release was removed, because a build has only the simulator"
        fi
    done
    say "installed $prefix/bin/sim: $version"
    [[ $(command -v sim) -ef $prefix/bin/sim ]] || say "note: put $prefix/bin first on your PATH"
}

main() {
    # A git hook sets the first three for its own repository.
    unset GIT_DIR GIT_WORK_TREE GIT_INDEX_FILE CDPATH
    read_arguments "$@"
    installed=$prefix/lib/seedbed
    [[ ! -e $installed || -f $installed/bin/sim ]] || fail "$installed holds something else; choose another --prefix"
    mkdir -p "$prefix/bin" "$prefix/lib"
    work=$(mktemp -d "$installed.XXXXXX")
    trap 'rm -rf "$work"' EXIT

    find_releases
    misfit="there is no public release${rev:+ of $rev}"
    [[ $url =~ ^(https?|file):// ]] || releases='' misfit="a download needs an HTTP URL"
    for release in $releases; do
        [[ -d $work/new ]] || try_release "$release"
    done

    if [[ ! -d $work/new ]]; then
        $may_build || fail "no release fits: $misfit"
        [[ ! $url ]] || say "no release fits: $misfit"
        need cargo "a build"
        [[ ! $url ]] || check_out
        build
    fi
    put_in_place
}

{ main "$@"; }
